//! Deliberate misbehavior of the simulator. Each property of a model has a switch that breaks it, so that a test can
//! show that a check detects the violation.

/// Declares a model's `Lies` struct, with one `bool` switch per property. `NONE` has all switches off, and `EACH` lists
/// every configuration with exactly one switch on.
macro_rules! lies {
    ($(#[$about:meta])* pub struct Lies { $($(#[$doc:meta])* $name:ident,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct Lies {
            $($(#[$doc])* pub $name: bool,)*
        }

        impl Lies {
            /// All switches off: the model behaves correctly.
            pub const NONE: Lies = Lies { $($name: false,)* };

            /// Every configuration with exactly one switch on, with that switch's name.
            pub const EACH: &[(&str, Lies)] = &[
                $((stringify!($name), Lies { $name: true, ..Lies::NONE }),)*
            ];
        }
    };
}
pub(crate) use lies;
