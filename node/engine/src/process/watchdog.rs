//! Computes how long a busy engine may be unresponsive, from the duration of its earlier steps.
//!
//! Between two steps of denoising nothing new is done, so the slowest one so far tells what to
//! expect. Before the first two, and in stages that come once an image, the settings tell, or the
//! engine's self-test where that lets expect more: a CPU takes ten minutes for a step of the full model.
//! A step that is slower than both predicted raises the limit for the rest of the job.

use super::child::ChildSettings;
use atelier_proto::engine::v1::Step;
use std::time::Duration;
use tokio::time::Instant;

/// Pixels that cost as much as the longest prompt: 512 tokens, and a token is 16×16 pixels.
const PROMPT_PIXELS: u32 = 512 * 256;
/// Pixels for which the time of one self-test is allowed. They are 8 tokens, and the self-test has 64 with its padding.
/// Of that factor of 8, guidance takes 2, and attention at 2048×2048 less than 2.
const SELF_TEST_PIXELS: u32 = 8 * 256;
/// The limit is at least this many times the longest step of the job. Decoding costs less than one
/// step in arithmetic, but runs in F32; the rest is a margin for a busy machine.
const LONGEST_STEPS: u32 = 10;

/// The silence that one piece of work is allowed.
#[derive(Clone, Debug)]
pub(super) struct Patience {
    silence: Duration,
    floor: Duration,
    steps: u32,
    slowest: Option<Duration>,
    /// The last step of denoising; none where another stage follows.
    last: Option<(Instant, u32, u32)>,
    /// When the previous stage or step was reported.
    reported: Option<Instant>,
    /// The last step of the first pass of an upscale.
    first_pass_end: Option<u32>,
}

impl Patience {
    /// For pictures of so many pixels, by an engine whose self-test took so long.
    pub(super) fn new(settings: &ChildSettings, self_test: Duration, pixels: u32) -> Patience {
        let ChildSettings { silence, silence_floor, silence_steps, .. } = *settings;
        let self_tests = pixels.saturating_add(PROMPT_PIXELS) / SELF_TEST_PIXELS;
        // No engine that became ready took longer, whatever it says.
        let silence = silence.max(self_test.min(settings.start_silence).saturating_mul(self_tests));
        let (floor, steps) = (silence_floor, silence_steps);
        let (slowest, last, reported, first_pass_end) = (None, None, None, None);
        Patience { silence, floor, steps, slowest, last, reported, first_pass_end }
    }

    /// The steps up to `step` predict nothing about the later ones, which are of a larger image.
    pub(super) fn with_second_pass_after(self, step: u32) -> Patience {
        Patience { first_pass_end: Some(step), ..self }
    }

    /// Returns the silence that is allowed from the last frame on.
    pub(super) fn silence(&self) -> Duration {
        match (self.last, self.slowest) {
            (Some(_), Some(slowest)) => {
                slowest.saturating_mul(self.steps).max(self.floor).min(self.silence)
            }
            _ => self.silence,
        }
    }

    /// Notes a step.
    pub(super) fn told(&mut self, step: &Step, now: Instant) {
        let denoises = step.stage == "denoise";
        if let Some(before) = self.reported.replace(now).filter(|_| denoises) {
            let took = now.saturating_duration_since(before);
            self.silence = self.silence.max(took.saturating_mul(LONGEST_STEPS));
        }
        if let Some((at, image, before)) = self.last
            && denoises
            && (step.image, step.step) == (image, before.saturating_add(1))
        {
            let took = now.saturating_duration_since(at);
            self.slowest = Some(self.slowest.map_or(took, |slowest| slowest.max(took)));
        }
        if denoises && self.first_pass_end == Some(step.step) {
            self.slowest = None;
        }
        let another_follows = denoises && step.step < step.steps;
        self.last = another_follows.then_some((now, step.image, step.step));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENCE: Duration = Duration::from_secs(120);

    fn patience() -> Patience {
        let settings = ChildSettings {
            silence: SILENCE,
            silence_floor: Duration::from_secs(10),
            silence_steps: 30,
            ..ChildSettings::default()
        };
        Patience::new(&settings, Duration::ZERO, 1024 * 1024)
    }

    fn step(stage: &str, step: u32) -> Step {
        Step { stage: stage.to_owned(), step, steps: 8, ..Step::default() }
    }

    /// Tells steps so many milliseconds apart; returns the silence in seconds after each.
    fn silences(told: &[(&str, u32, u64)]) -> Vec<u64> {
        let (mut patience, mut now) = (patience(), Instant::now());
        let mut after = |(stage, number, ms): &(&str, u32, u64)| {
            now += Duration::from_millis(*ms);
            patience.told(&step(stage, *number), now);
            patience.silence().as_secs()
        };
        told.iter().map(&mut after).collect()
    }

    #[test]
    fn the_slowest_step_tells_within_the_bounds() {
        let told = [
            ("encode", 1, 9_000),
            ("denoise", 1, 9_000),
            ("denoise", 2, 1_000),
            ("denoise", 3, 100),
            ("denoise", 4, 2_000),
            ("denoise", 5, 60_000),
        ];
        assert_eq!(silences(&told), [120, 120, 30, 30, 60, 600]);
        assert_eq!(silences(&[("denoise", 1, 5), ("denoise", 2, 5)]), [120, 10], "the floor");
    }

    #[test]
    fn the_second_pass_of_an_upscale_is_not_held_to_the_first() {
        let (mut patience, mut now) = (patience().with_second_pass_after(3), Instant::now());
        let silences = [(1, 10), (2, 10), (3, 10), (4, 2_000)].map(|(number, ms)| {
            now += Duration::from_millis(ms);
            patience.told(&step("denoise", number), now);
            patience.silence().as_secs()
        });
        assert_eq!(silences, [120, 10, 120, 60]);
    }

    #[test]
    fn a_stage_that_comes_once_has_the_whole_time() {
        let told = [("denoise", 6, 100), ("denoise", 7, 100), ("denoise", 8, 100)];
        assert_eq!(silences(&told), [120, 10, 120], "decoding follows the last step");
    }

    #[test]
    fn the_step_at_which_work_is_resumed_costs_nothing_and_tells_nothing() {
        let told = [("encode", 1, 100), ("denoise", 3, 0), ("denoise", 4, 10_000)];
        assert_eq!(silences(&told), [120, 120, 120]);
    }

    #[test]
    fn steps_of_a_minute_leave_minutes_for_the_next_step_and_for_decoding() {
        let told = [("encode", 1, 30_000), ("denoise", 7, 60_000), ("denoise", 8, 90_000)];
        assert_eq!(silences(&told), [120, 600, 900]);
    }

    #[test]
    fn a_slow_engine_has_longer_by_the_size_of_the_picture() {
        let check = |self_test_ms: u64, side: u32| {
            let self_test = Duration::from_millis(self_test_ms);
            Patience::new(&ChildSettings::default(), self_test, side * side).silence().as_secs()
        };
        assert_eq!([check(30, 1024), check(30, 2048)], [120, 120], "a card");
        // At 0.1 TFLOP/s, where a step at 1024×1024 takes 560 s.
        assert_eq!([64, 1024, 2048].map(|side| check(8_000, side)), [528, 4_608, 16_896]);
        assert_eq!(check(u64::MAX, 64), check(600_000, 64), "it is bounded");
    }
}
