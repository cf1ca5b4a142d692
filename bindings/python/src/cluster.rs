//! The connection to a cluster.

use std::{
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};

use client::{Config, Error, Options};
use filesystem::MountOptions;
use pyo3::prelude::*;

use crate::{
    call::{Driver, Reply, closable_methods, lock},
    failure::{Failure, raise},
    files::FileSystem,
    images::Images,
    objects::Pool,
    values::{Data, Name},
};

/// The connection that a cluster handle shares with its pools and image lists. `None` once it is closed.
#[derive(Clone)]
pub(crate) struct Connection(Arc<Mutex<Option<client::Cluster>>>);

impl Connection {
    pub fn get(&self) -> PyResult<client::Cluster> {
        let cluster = lock(&self.0).clone();
        cluster.ok_or_else(|| raise(Error::closed("the cluster handle is closed")))
    }
}

/// A connection to a cluster.
#[pyclass(frozen, module = "ika")]
pub(crate) struct Cluster {
    driver: Driver,
    connection: Connection,
    timeout: Option<Duration>,
}

fn start(
    py: Python<'_>,
    is_async: bool,
    config: Option<PathBuf>,
    name: Option<String>,
    keyring: Option<PathBuf>,
    timeout: Option<f64>,
) -> Reply {
    let driver = Driver::new(is_async)?;
    let keyring = keyring.map(std::path::absolute).transpose()?;
    let duration = |seconds| {
        let valid = Duration::try_from_secs_f64(seconds).ok().filter(|duration| !duration.is_zero());
        valid.ok_or_else(|| raise(Error::invalid(format!("invalid timeout {seconds}: expected positive seconds"))))
    };
    let timeout = timeout.map(duration).transpose()?;
    driver.run(py, async move {
        let mut config = Config::load(&Config::find(config.as_deref())?)?;
        config.name = name.map_or(Ok(config.name), |name| name.parse())?;
        config.keyring = keyring.or(config.keyring);
        let cluster = client::Cluster::connect_with(&config, Options { timeout, ..Options::default() }).await?;
        Ok::<_, Failure>(Cluster { driver, connection: Connection(Arc::new(Mutex::new(Some(cluster)))), timeout })
    })
}

/// Connects with the file `config`, or else $IKA_CONFIG, or else ika.toml in ika-data, /etc/ika or /var/lib/ika.
///
/// `name` and `keyring` replace the file's user and key. `timeout` limits connecting, mounting and each object
/// request, in seconds.
#[pyfunction]
#[pyo3(signature = (config = None, *, name = None, keyring = None, timeout = None))]
pub(crate) fn connect(
    py: Python<'_>,
    config: Option<PathBuf>,
    name: Option<String>,
    keyring: Option<PathBuf>,
    timeout: Option<f64>,
) -> Reply {
    start(py, false, config, name, keyring, timeout)
}

/// Connects like `ika.connect`. On the resulting handles, every request returns a coroutine.
#[pyfunction]
#[pyo3(signature = (config = None, *, name = None, keyring = None, timeout = None))]
pub(crate) fn connect_async(
    py: Python<'_>,
    config: Option<PathBuf>,
    name: Option<String>,
    keyring: Option<PathBuf>,
    timeout: Option<f64>,
) -> Reply {
    start(py, true, config, name, keyring, timeout)
}

closable_methods!(
    impl Cluster {
        /// The cluster ID.
        #[getter]
        fn id(&self) -> PyResult<String> {
            Ok(self.connection.get()?.map().cluster.to_string())
        }

        /// Runs a monitor command, such as `command("osd", "pool", "create", "demo")`, and returns its output, which
        /// is JSON for most commands.
        #[pyo3(signature = (*words, input = None))]
        fn command(&self, py: Python<'_>, words: Vec<String>, input: Option<Data>) -> Reply {
            let (cluster, input) = (self.connection.get()?, input.unwrap_or_default().0);
            self.driver.run(py, async move {
                block::guard_command(&cluster, &words, &client::CommandArguments::new()).await?;
                Ok(Data(cluster.command_line(&words, input).await?.output))
            })
        }

        /// Lists the names of the pools.
        fn pools(&self, py: Python<'_>) -> Reply {
            let cluster = self.connection.get()?;
            self.driver.run(py, async move {
                Ok(cluster.refresh_map().await?.pools.values().map(|pool| pool.name.clone()).collect::<Vec<_>>())
            })
        }

        /// Opens the objects of a pool and namespace.
        #[pyo3(signature = (name, namespace = None))]
        fn pool(&self, py: Python<'_>, name: String, namespace: Option<Name>) -> Reply {
            let (driver, connection, cluster) = (self.driver, self.connection.clone(), self.connection.get()?);
            driver.run(py, async move {
                Ok(Pool { driver, connection, pool: cluster.pool(&name).await?.namespace(namespace.unwrap_or_default().0) })
            })
        }

        /// Opens the block images of a pool and namespace.
        #[pyo3(signature = (pool, namespace = ""))]
        fn images(&self, py: Python<'_>, pool: String, namespace: &str) -> Reply {
            let (driver, connection, cluster) = (self.driver, self.connection.clone(), self.connection.get()?);
            let namespace = namespace.to_owned();
            driver.run(py, async move {
                Ok(Images { driver, connection, images: block::Images::new(&cluster, &pool, &namespace).await? })
            })
        }

        /// Mounts a directory of a file system. Waits for an active metadata server.
        #[pyo3(signature = (name, path = "/", *, read_only = false))]
        fn mount(&self, py: Python<'_>, name: String, path: &str, read_only: bool) -> Reply {
            let (driver, cluster, timeout) = (self.driver, self.connection.get()?, self.timeout);
            let mut options = MountOptions::default();
            (options.path, options.read_only) = (path.to_owned(), read_only);
            driver.run(py, async move { Ok(FileSystem::mount(driver, &cluster, &name, options, timeout).await?) })
        }

        /// Refuses further requests through this handle and its pools. Open images and file systems have connections
        /// of their own, and stay open.
        fn close(&self, py: Python<'_>) -> Reply {
            let connection = self.connection.clone();
            self.driver.change(py, async move {
                *lock(&connection.0) = None;
                Ok::<_, Failure>(())
            })
        }
    }
);
