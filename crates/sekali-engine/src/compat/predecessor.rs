//! Declares the settings of earlier releases. Programs may build those with struct literals, so they never get another field.

/// Declares a struct and its conversion into its successor. A field whose type changed has an expression that converts it.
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
