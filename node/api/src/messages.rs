//! Messages for users, each a stable code with named arguments.
//!
//! A catalog defines a message's code, arguments and English text in one place. Clients get the text,
//! and over HTTP and in diagnostics also the code, which the web UI translates.

pub(crate) mod comfy;
pub(crate) mod errors;
mod excerpt;
pub(crate) mod image_parameters;
pub(crate) mod loras;
mod parameters;
pub(crate) mod pools;
pub(crate) mod tenants;
pub(crate) mod warnings;
pub(crate) mod webhooks;

pub use comfy::comfy_file_not_found;
pub use errors::{invalid_request, pool_needs_other_api, pool_runs_workflows};
pub use excerpt::{FAULTS_MAX, excerpt, faults_omitted};
pub(crate) use excerpt::{first_faults, status_text};
pub use image_parameters::{
    checkpoint_replaced, control_image_missing, control_unit_differs, controlnet_replaced,
    lora_replaced,
};
pub(crate) use parameters::describe_unknown_lora;
pub use parameters::{describe_fault, describe_option};
pub use pools::{
    file_not_convertible, workflow_file_not_found, workflow_not_found, workflow_without_outputs,
};

use atelier_proto::client::v1 as wire;
use std::fmt;
use tonic::{Code, Status};

/// Defines one function per message. Its name is the code, and its parameters are the arguments.
/// Each argument is reduced to an [`excerpt()`], so no message echoes a long input.
#[macro_export]
macro_rules! message_catalog {
    ($($visibility:vis $code:ident($($arg:ident),*) = $text:literal;)*) => {$(
        #[doc = concat!("Returns the message `", stringify!($code), "`.")]
        $visibility fn $code($($arg: impl ::std::fmt::Display),*) -> $crate::messages::Message {
            $(let $arg = $crate::messages::excerpt($arg);)*
            $crate::messages::Message::new(
                stringify!($code),
                &[$((stringify!($arg), &$arg)),*],
                ::std::fmt::format(format_args!($text $(, $arg = $arg)*)),
            )
        }
    )*};
}

/// One entry of a catalog, with its arguments filled in.
#[derive(Clone, Debug, PartialEq)]
pub struct Message {
    coded: wire::CodedMessage,
    text: String,
}

/// The messages of one error or finding. `Display` joins their English texts.
#[derive(Clone, Debug, Default, PartialEq, thiserror::Error)]
#[error("{text}")]
pub struct Messages {
    coded: Vec<wire::CodedMessage>,
    text: String,
}

impl Message {
    /// Creates a message; only [`message_catalog`] calls this.
    #[doc(hidden)]
    pub fn new(code: &str, args: &[(&str, &dyn fmt::Display)], text: String) -> Message {
        let args =
            args.iter().map(|(name, value)| ((*name).to_owned(), value.to_string())).collect();
        Message { coded: wire::CodedMessage { code: code.to_owned(), args }, text }
    }

    /// Returns a status with this message and no metadata.
    pub(crate) fn status(self, code: Code) -> Status {
        crate::error::status(code, self, None, None)
    }
}

/// Returns a job's warning about a request field, with the code and text of a message.
pub fn warning(field: &str, message: Message) -> wire::Warning {
    wire::Warning { code: message.coded.code, field: excerpt(field), message: message.text }
}

impl fmt::Display for Message {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.text)
    }
}

impl Messages {
    /// Returns the messages of a status. One that this node did not create has only its text.
    pub fn of(status: &Status) -> Messages {
        let attached =
            std::error::Error::source(status).and_then(|it| it.downcast_ref::<Messages>());
        attached
            .cloned()
            .unwrap_or_else(|| Messages { coded: Vec::new(), text: status.message().to_owned() })
    }

    /// Returns each message's code and arguments, in order.
    pub fn coded(&self) -> &[wire::CodedMessage] {
        &self.coded
    }
}

impl From<Message> for Messages {
    fn from(message: Message) -> Messages {
        Messages { coded: vec![message.coded], text: message.text }
    }
}

impl From<Vec<Message>> for Messages {
    fn from(messages: Vec<Message>) -> Messages {
        let (coded, texts): (Vec<_>, Vec<_>) =
            messages.into_iter().map(|it| (it.coded, it.text)).unzip();
        Messages { coded, text: texts.join("; ") }
    }
}
