//! GPU measurements.
//!
//! Owns the port alone. It must not know what is drawn, nor whether this peer draws on a card at all.

/// Tells of the graphics cards of this machine.
///
/// Guarantees that a call returns at once, whatever the driver does.
pub trait Cards: Send + Sync + 'static {
    /// Returns each card as it was a moment ago; one that does not answer is left out.
    fn look(&self) -> Vec<Card>;
}

/// One card.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Card {
    /// Its number on this machine.
    pub index: u32,
    /// Its name for ever.
    pub uuid: String,
    /// Bytes of its memory that are taken.
    pub memory_used: u64,
    /// All of them.
    pub memory_total: u64,
    /// The share of time in which something ran on it, 0 to 1; none where the card does not say.
    pub utilization: Option<f64>,
    /// Degrees Celsius; none where the card does not say.
    pub celsius: Option<f64>,
    /// Watts; none where the card does not say.
    pub watts: Option<f64>,
}

impl Card {
    /// Whether `CUDA_VISIBLE_DEVICES` can mean it by this name: its number, or how its uuid begins.
    #[must_use]
    pub fn is_named(&self, name: &str) -> bool {
        name.parse() == Ok(self.index) || name.starts_with("GPU-") && self.uuid.starts_with(name)
    }
}
