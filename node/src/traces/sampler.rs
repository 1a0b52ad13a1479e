//! The samplers that `OTEL_TRACES_SAMPLER` can name.

/// Samples a fraction of traces by their id, so that all nodes decide alike.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Sampler {
    /// Whether the flag in a client's `traceparent` overrides the ratio.
    pub(super) parent_based: bool,
    /// From 0 to 1.
    pub(super) ratio: f64,
}

impl Sampler {
    /// `parentbased_always_on`.
    pub(super) const DEFAULT: Sampler = Sampler { parent_based: true, ratio: 1.0 };

    /// Decides whether a request is traced.
    pub(super) fn samples(self, trace: [u8; 16], parent_sampled: Option<bool>) -> bool {
        parent_sampled.filter(|_| self.parent_based).unwrap_or_else(|| self.is_within_ratio(trace))
    }

    /// Decides whether a span is exported. A job keeps its client's `traceparent` even if its
    /// request was not sampled, so its later spans are filtered here.
    pub(super) fn keeps(self, trace: [u8; 16]) -> bool {
        self.samples(trace, Some(true))
    }

    /// Compares the id's lower half as OpenTelemetry's Go and Rust SDKs do.
    fn is_within_ratio(self, trace: [u8; 16]) -> bool {
        let random = u128::from_be_bytes(trace) as u64 >> 1;
        random < (self.ratio * (1_u64 << 63) as f64) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ratio_decides_unless_the_sampler_follows_a_parent() {
        let sampled = |parent_based, ratio, parent| {
            let sampler = Sampler { parent_based, ratio };
            (0..=255).filter(|byte| sampler.samples([*byte; 16], parent)).count()
        };
        assert_eq!([0.0, 0.25, 1.0].map(|ratio| sampled(true, ratio, None)), [0, 64, 256]);
        assert_eq!([true, false].map(|parent| sampled(true, 0.25, Some(parent))), [256, 0]);
        assert_eq!([true, false].map(|parent| sampled(false, 0.25, Some(parent))), [64, 64]);
    }
}
