//! Empty: this crate is its `Cargo.toml`. Where Cargo calls it unused, import it `as _`.
