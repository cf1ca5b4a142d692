//! The native module of the Python package `ika`. `docs/using/python.md` is the user's manual.
//!
//! Each class serves both interfaces: a handle remembers whether it came from `ika.connect` or `ika.aio.connect`, and
//! its methods then return a result or a coroutine. The type stubs in `ika/` describe the two forms.
//!
//! Invariants
//! 1. The runtime's threads never attach to the interpreter, so they cannot delay or crash its shutdown.
//! 2. A blocking call releases the interpreter while it waits, and a signal interrupts it.

mod call;
mod cluster;
mod failure;
mod files;
mod images;
mod module;
mod objects;
mod values;
