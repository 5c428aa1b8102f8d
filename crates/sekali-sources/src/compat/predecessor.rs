//! Declares the settings types of earlier releases.
//! Programs may build them with struct literals, so they never get another field.

/// Declares a struct and its conversion into its successor.
///
/// `without` lists the fields that only the successor has, which become `None`.
/// If the type of a field differs in the successor, `=>` gives the expression that converts it.
macro_rules! predecessor {
    (
        $name:ident of $successor:ident, without [$($added:ident),*] {
            $($(#[$attribute:meta])* $field:ident: $type:ty $(=> $convert:expr)?,)*
        }
    ) => {
        #[doc = concat!("The predecessor of [`", stringify!($successor), "`].")]
        #[derive(Clone, Debug, serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        pub struct $name {
            $(
                #[doc = concat!("See [its successor](field@", stringify!($successor), "::", stringify!($field), ").")]
                $(#[$attribute])*
                pub $field: $type,
            )*
        }

        impl From<$name> for $successor {
            fn from($name { $($field),* }: $name) -> Self {
                $($(let $field = $convert;)?)*
                Self { $($field,)* $($added: None,)* }
            }
        }
    };
}

pub(super) use predecessor;
