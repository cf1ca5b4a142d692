//! Runs a request, either while the caller waits or as a coroutine. `ika/_dispatch.py` is the other half.

use std::{
    io::{self, ErrorKind, Read, Write},
    mem,
    os::{fd::AsRawFd, unix::net::UnixStream},
    panic::AssertUnwindSafe,
    process,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use client::Error;
use futures::{FutureExt, future::BoxFuture};
use pyo3::{IntoPyObjectExt, exceptions::PyRuntimeError, prelude::*};
use tokio::{
    runtime::{Builder, Runtime},
    sync::oneshot,
    task::AbortHandle,
};

use crate::failure::{Failure, raise};

/// How often a blocking call lets Python handle signals.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(100);
const RUNTIME_THREADS: usize = 2;

/// The result of a method: a value, or a coroutine that returns the value.
pub(crate) type Reply = PyResult<Py<PyAny>>;
/// A result that is converted once a Python thread collects it.
type Outcome = Result<Box<dyn FnOnce(Python<'_>) -> Reply + Send>, Failure>;

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// How the requests of a handle run.
#[derive(Clone, Copy)]
pub(crate) struct Driver {
    runtime: &'static Runtime,
    /// The runtime's threads do not exist in a forked process.
    process: u32,
    pub is_async: bool,
}

impl Driver {
    /// Starts the runtime of this process if necessary. It lives until the process exits.
    pub fn new(is_async: bool) -> io::Result<Self> {
        static LATEST: Mutex<Option<Driver>> = Mutex::new(None);
        let (mut latest, process) = (lock(&LATEST), process::id());
        let runtime = match latest.filter(|driver| driver.process == process) {
            Some(driver) => driver.runtime,
            None => {
                let mut builder = Builder::new_multi_thread();
                Box::leak(Box::new(builder.worker_threads(RUNTIME_THREADS).thread_name("ika").enable_all().build()?))
            }
        };
        Ok(*latest.insert(Self { runtime, process, is_async }))
    }

    /// Runs a request that has a result.
    pub fn run<T>(self, py: Python<'_>, request: impl Future<Output = Result<T, Failure>> + Send + 'static) -> Reply
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let request = async move {
            let panicked = |_| Error::internal("the library panicked; the cause is on standard error");
            let value = AssertUnwindSafe(request).catch_unwind().await.map_err(panicked)??;
            Outcome::Ok(Box::new(move |py| value.into_py_any(py)))
        };
        self.drive(py, request.boxed())
    }

    /// Runs a request that returns `None`.
    pub fn change<E>(self, py: Python<'_>, request: impl Future<Output = Result<(), E>> + Send + 'static) -> Reply
    where
        Failure: From<E>,
    {
        self.run(py, async move { Ok(request.await.map(|()| None::<bool>)?) })
    }

    /// Closes a handle that the program has dropped. As with Python's own files, there is no caller to tell of a failure.
    pub fn clean_up(self, closing: impl Future<Output: Send> + Send + 'static) {
        if self.process == process::id() {
            self.runtime.spawn(closing.map(drop));
        }
    }

    /// The result of `__enter__` or `__aenter__`.
    pub fn enter(self, handle: Bound<'_, PyAny>, is_async: bool) -> Reply {
        self.check_mode(is_async)?;
        if is_async {
            return handle.py().import("ika._dispatch")?.call_method1("ready", (handle,)).map(Bound::unbind);
        }
        Ok(handle.unbind())
    }

    /// Refuses `with` and `for` on a handle for asyncio, and their asynchronous forms on a blocking handle.
    pub fn check_mode(self, is_async: bool) -> PyResult<()> {
        let advice = match (self.is_async, is_async) {
            (true, false) => "this handle is from ika.aio.connect; use `async with` or `async for`",
            (false, true) => "this handle is from ika.connect; use `with` or `for`",
            _ => return Ok(()),
        };
        Err(pyo3::exceptions::PyTypeError::new_err(advice))
    }

    fn drive(self, py: Python<'_>, mut request: BoxFuture<'static, Outcome>) -> Reply {
        if self.process != process::id() {
            return Err(raise(Error::closed("the handle belongs to the parent process; connect again after a fork")));
        }
        if self.is_async {
            let call = Call { runtime: self.runtime, stage: Mutex::new(Stage::New(request)) };
            return py.import("ika._dispatch")?.call_method1("run", (call,)).map(Bound::unbind);
        }
        loop {
            let waiting = async { tokio::time::timeout(SIGNAL_INTERVAL, &mut request).await };
            match py.detach(|| self.runtime.block_on(waiting)) {
                Ok(outcome) => return outcome?(py),
                Err(_) => py.check_signals().inspect_err(|_| {
                    // Dropping a request may start a cleanup task.
                    let _runtime = self.runtime.enter();
                    request = std::future::pending().boxed();
                })?,
            }
        }
    }
}

/// The tokens of finished calls, with a descriptor that is readable while there are any.
#[pyclass(frozen, module = "ika._native")]
pub(crate) struct Inbox(Arc<Tokens>);

struct Tokens {
    finished: Mutex<Vec<u64>>,
    /// Holds one byte while `finished` is not empty.
    pipe: (UnixStream, UnixStream),
}

impl Tokens {
    fn push(&self, token: u64) {
        let mut finished = lock(&self.finished);
        if finished.is_empty() {
            (&self.pipe.1).write_all(&[0]).expect("the pipe is open and empty");
        }
        finished.push(token);
    }
}

#[pymethods]
impl Inbox {
    #[new]
    fn new() -> io::Result<Self> {
        let pipe = UnixStream::pair()?;
        pipe.0.set_nonblocking(true)?;
        Ok(Self(Arc::new(Tokens { finished: Mutex::default(), pipe })))
    }

    fn fileno(&self) -> i32 {
        self.0.pipe.0.as_raw_fd()
    }

    fn take(&self) -> io::Result<Vec<u64>> {
        let mut finished = lock(&self.0.finished);
        match (&self.0.pipe.0).read_exact(&mut [0]) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(mem::take(&mut finished)),
        }
    }
}

enum Stage {
    New(BoxFuture<'static, Outcome>),
    Started(AbortHandle, oneshot::Receiver<Outcome>),
    Over,
}

/// A request on its way through an event loop.
#[pyclass(frozen, module = "ika._native")]
pub(crate) struct Call {
    runtime: &'static Runtime,
    stage: Mutex<Stage>,
}

#[pymethods]
impl Call {
    fn start(&self, inbox: &Inbox, token: u64) -> PyResult<()> {
        let mut stage = lock(&self.stage);
        let Stage::New(request) = mem::replace(&mut *stage, Stage::Over) else {
            return Err(PyRuntimeError::new_err("the call has already started"));
        };
        let (tokens, (sender, outcome)) = (Arc::clone(&inbox.0), oneshot::channel());
        let task = self.runtime.spawn(async move {
            if sender.send(request.await).is_ok() {
                tokens.push(token);
            }
        });
        *stage = Stage::Started(task.abort_handle(), outcome);
        Ok(())
    }

    fn result(&self, py: Python<'_>) -> Reply {
        let outcome = match &mut *lock(&self.stage) {
            Stage::Started(_, outcome) => outcome.try_recv().ok(),
            _ => None,
        };
        outcome.ok_or_else(|| PyRuntimeError::new_err("the call has no result"))??(py)
    }

    fn cancel(&self) {
        let _runtime = self.runtime.enter();
        if let Stage::Started(task, _) = mem::replace(&mut *lock(&self.stage), Stage::Over) {
            task.abort();
        }
    }
}

/// Defines the methods of a class that has a `driver` and a `close` method, and makes the class a context manager.
macro_rules! closable_methods {
    (impl $class:ident { $($method:tt)* }) => {
        #[pyo3::pymethods]
        impl $class {
            $($method)*

            fn __enter__(this: pyo3::Bound<'_, Self>) -> $crate::call::Reply {
                this.get().driver.enter(this.into_any(), false)
            }

            fn __aenter__(this: pyo3::Bound<'_, Self>) -> $crate::call::Reply {
                this.get().driver.enter(this.into_any(), true)
            }

            #[pyo3(signature = (*exception))]
            fn __exit__(&self, exception: &pyo3::Bound<'_, pyo3::types::PyTuple>) -> $crate::call::Reply {
                self.close(exception.py())
            }

            #[pyo3(signature = (*exception))]
            fn __aexit__(&self, exception: &pyo3::Bound<'_, pyo3::types::PyTuple>) -> $crate::call::Reply {
                self.close(exception.py())
            }
        }
    };
}
pub(crate) use closable_methods;
