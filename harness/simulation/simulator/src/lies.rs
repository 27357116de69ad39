//! Deliberate errors of a simulation model, called lies. There is one switch for each statement that the model makes,
//! so that a test can show that a check notices when the statement no longer holds.

/// Declares the `Lies` of a model: a `bool` for each statement. `NONE` has all off, and `EACH` lists every lie switched
/// on alone.
macro_rules! lies {
    ($(#[$about:meta])* pub struct Lies { $($(#[$doc:meta])* $name:ident,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct Lies {
            $($(#[$doc])* pub $name: bool,)*
        }

        impl Lies {
            /// No lies: everything behaves as the model says.
            pub const NONE: Lies = Lies { $($name: false,)* };

            /// Every lie with its name, switched on alone.
            pub const EACH: &[(&str, Lies)] = &[
                $((stringify!($name), Lies { $name: true, ..Lies::NONE }),)*
            ];
        }
    };
}
pub(crate) use lies;
