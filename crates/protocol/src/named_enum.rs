//! A macro for the crates of this workspace; it is not part of the public API.

/// Declares an enum whose variants have one name each, in JSON and in text. The calling crate must depend on `serde`.
#[doc(hidden)]
#[macro_export]
macro_rules! states {
    ($(#[$doc:meta])* $state:ident { $($variants:tt)* }) => {
        $crate::states! { $(#[$doc])* pub enum $state { $($variants)* } }
    };
    ($(#[$doc:meta])* $vis:vis enum $state:ident { $($(#[$attribute:meta])* $variant:ident = $name:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, ::serde::Serialize, ::serde::Deserialize)]
        $vis enum $state {
            $($(#[$attribute])* #[serde(rename = $name)] $variant,)*
        }

        impl $state {
            /// Its name.
            $vis const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }

        impl ::std::fmt::Display for $state {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                f.pad(self.name())
            }
        }
    };
}
