//! Conversions of names and data.
//!
//! Bytes of a name that are not UTF-8 appear as lone surrogates, as in `os.listdir`. Data is any bytes-like object.

use std::convert::Infallible;

use bytes::Bytes;
use pyo3::{
    exceptions::PyTypeError,
    prelude::*,
    types::{PyBytes, PyMemoryView, PyString},
};

/// A name, which the cluster stores as bytes. In Python it is `bytes`, or a `str` in which lone surrogates stand for
/// the bytes that are not UTF-8.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name(pub Vec<u8>);

impl FromPyObject<'_, '_> for Name {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        if let Ok(bytes) = object.cast::<PyBytes>() {
            return Ok(Self(bytes.as_bytes().to_vec()));
        }
        let text = object.cast::<PyString>().map_err(|_| PyTypeError::new_err("expected str or bytes"))?;
        text.call_method1("encode", ("utf-8", "surrogateescape"))?.extract()
    }
}

impl<'py> IntoPyObject<'py> for Name {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        PyBytes::new(py, &self.0).call_method1("decode", ("utf-8", "surrogateescape"))
    }
}

/// A [`Name`], or an `os.PathLike` that stands for one.
pub(crate) struct Path(pub Name);

impl FromPyObject<'_, '_> for Path {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        object.py().import("os")?.call_method1("fspath", (object,))?.extract().map(Self)
    }
}

/// A copy of a bytes-like object, or the `bytes` of a result.
#[derive(Debug, Clone, Default)]
pub(crate) struct Data(pub Bytes);

impl FromPyObject<'_, '_> for Data {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        match object.cast::<PyBytes>() {
            Ok(bytes) => Ok(Self(Bytes::copy_from_slice(bytes.as_bytes()))),
            Err(_) => PyMemoryView::from(&object)?.call_method0("tobytes")?.extract(),
        }
    }
}

impl<'py> IntoPyObject<'py> for Data {
    type Target = PyBytes;
    type Output = Bound<'py, PyBytes>;
    type Error = Infallible;

    fn into_pyobject(self, py: Python<'py>) -> Result<Self::Output, Infallible> {
        Ok(PyBytes::new(py, &self.0))
    }
}

/// Converts milliseconds since 1970 to the form of `time.time()`.
pub(crate) fn seconds(milliseconds: u64) -> f64 {
    milliseconds as f64 / 1000.0
}
