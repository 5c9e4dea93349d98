//! A canary is a known fault that a test switches on, to prove that it finds it. It disables one safety rule at the place that
//! enforces it.
//!
//! Each crate lists the canaries of its own rules with [`canaries!`](crate::canaries), and a test lists those that it uses. They match by
//! name, so a test whose canary is gone fails to find it. Release builds contain none of them.

use std::cell::Cell;

/// Whether this build has canaries.
pub const ARE_BUILT_IN: bool = cfg!(debug_assertions);

thread_local! {
    static ACTIVE: Cell<Option<&'static str>> = const { Cell::new(None) };
}

/// The name of the canary whose rule is disabled on this thread.
#[inline]
pub fn active() -> Option<&'static str> {
    if ARE_BUILT_IN { ACTIVE.get() } else { None }
}

/// Disables a rule on this thread, and enables all others.
pub fn activate(name: &'static str) {
    ACTIVE.set(Some(name));
}

/// Defines an enum of canaries.
#[macro_export]
macro_rules! canaries {
    ($(#[$attribute:meta])* $visibility:vis enum $name:ident { $($(#[$doc:meta])* $canary:ident),+ $(,)? }) => {
        $(#[$attribute])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        $visibility enum $name {
            $($(#[$doc])* $canary),+
        }

        #[allow(dead_code, reason = "a crate asks for its canaries, and a test activates them")]
        impl $name {
            /// Whether this build has canaries.
            $visibility const ARE_BUILT_IN: bool = $crate::canary::ARE_BUILT_IN;

            /// Whether the rule is disabled on this thread.
            #[inline]
            $visibility fn is_active(self) -> bool {
                $crate::canary::active().is_some_and(|active| active == self.name())
            }

            /// Disables the rule on this thread, and enables all others.
            $visibility fn activate(self) {
                $crate::canary::activate(self.name());
            }

            fn name(self) -> &'static str {
                match self {
                    $($name::$canary => stringify!($canary)),+
                }
            }
        }
    };
}
