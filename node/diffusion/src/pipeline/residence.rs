//! Which streamed layers stay on the device.
//!
//! They fill the memory that the present job leaves, and give way to a job, a LoRA or a
//! ControlNet that needs more. So they save copies, and never decide what fits or what is computed.

use super::Pipeline;
use crate::kernels::Kernels;
use crate::plan::RESIDENT_MARGIN_BYTES;
use crate::text_encoder::PlacedTextEncoder;

impl<B: Kernels> Pipeline<B> {
    /// Frees `needed_bytes` beside the model and its adapters, and lets layers use the rest.
    pub(crate) fn reserve(&self, needed_bytes: u64) {
        let spare_bytes = self.work_bytes_left().saturating_sub(needed_bytes);
        let mut spare_bytes = spare_bytes.saturating_sub(RESIDENT_MARGIN_BYTES);

        // The transformer comes first: it runs in each step, and the text encoder once for a prompt.
        if self.streamed_layers.count > 0 {
            self.transformer.keep_resident(&mut spare_bytes);
            B::memory_cleanup(&self.device);
        }
        if self.keeps_text_layers
            && let PlacedTextEncoder::Device(model) = &self.text_encoder
        {
            model.keep_resident(spare_bytes);
        }
    }
}
