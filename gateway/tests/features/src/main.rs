//! Cargo unifies the features of the selected packages only, so `-p engine` alone would compile
//! many dependencies a second time. `.ci/cargo` also selects this package, which depends on the
//! whole workspace. Its only target is disabled, so selecting it compiles nothing.

fn main() {}
