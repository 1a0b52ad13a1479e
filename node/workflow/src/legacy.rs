//! What only programs written against release 0.3 use.

use crate::json::Object;
use crate::{Manifest, OutputFile};
use serde_json::Value;

impl Manifest {
    /// Returns the `outputs` of a history entry in which `name` names each file, in no subfolder.
    pub fn history_outputs(&self, name: impl Fn(usize, &OutputFile) -> String) -> Object<Value> {
        self.outputs_at(|index, file| [name(index, file), String::new()])
    }
}
