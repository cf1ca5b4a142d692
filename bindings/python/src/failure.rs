//! Failures of requests, which become the exceptions of `ika.errors`.

use pyo3::{
    exceptions::{PyStopAsyncIteration, PyStopIteration},
    prelude::*,
};

use crate::values::Name;

/// A failure that can cross threads without the interpreter.
pub(crate) enum Failure {
    Cluster(client::Error),
    /// With the path that the request named.
    File(filesystem::Errno, Name),
    /// An iterator has no more items.
    Exhausted {
        is_async: bool,
    },
}

impl From<client::Error> for Failure {
    fn from(error: client::Error) -> Self {
        Self::Cluster(error)
    }
}

impl From<Failure> for PyErr {
    fn from(failure: Failure) -> Self {
        Python::attach(|py| {
            let exception = py.import("ika.errors").and_then(|errors| match failure {
                Failure::Cluster(error) => {
                    let code = error.code().map(client::ErrorCode::name);
                    errors.call_method1("_from_cluster", (error.kind.name(), code, error.message))
                }
                Failure::File(errno, path) => errors.call_method1("_from_file_system", (errno.0, path)),
                Failure::Exhausted { is_async: true } => Err(PyStopAsyncIteration::new_err(())),
                Failure::Exhausted { is_async: false } => Err(PyStopIteration::new_err(())),
            });
            exception.map_or_else(|error| error, Self::from_value)
        })
    }
}

/// Raises a failure that is known before a request begins.
pub(crate) fn raise(error: client::Error) -> PyErr {
    Failure::Cluster(error).into()
}
