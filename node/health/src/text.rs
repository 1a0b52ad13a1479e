//! The names, results and remedies of all checks.
//!
//! Codes and argument names are stable. `node/ui/src/texts/codes/` translates each code.

/// Defines one function per message. Its name is the code, and its parameters are the arguments.
/// Expressions after the text fill its `{}`, for English grammar that is no part of an argument.
macro_rules! message_catalog {
    ($($visibility:vis $code:ident($($arg:ident),*) = $text:literal $(, $grammar:expr)*;)*) => {$(
        #[doc = concat!("Returns the message `", stringify!($code), "`.")]
        $visibility fn $code($($arg: impl ::std::fmt::Display),*) -> $crate::Message {
            $(let $arg = $crate::finding::argument($arg);)*
            $crate::Message::new(
                stringify!($code),
                &[$((stringify!($arg), $arg.as_str())),*],
                ::std::fmt::format(format_args!($text $(, $grammar)*)),
            )
        }
    )*};
}

mod cluster;
mod node;
mod workers;

pub use cluster::*;
pub use node::*;
pub use workers::*;
