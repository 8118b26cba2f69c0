//! Declares ordered enums whose variants can be listed, and looked up by name.

macro_rules! vocabulary {
    ($(#[$doc:meta])* $name:ident { $($(#[$attribute:meta])* $variant:ident = $word:literal,)+ }) => {
        cresset_protocol::states! {
            $(#[$doc])*
            #[derive(PartialOrd, Ord, Hash)]
            $name { $($(#[$attribute])* $variant = $word,)+ }
        }

        impl $name {
            /// All variants, in order.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];

            /// Looks up a variant by name.
            pub fn from_name(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|known| known.name() == name)
            }
        }
    };
}
pub(crate) use vocabulary;
