//! A connection to a cluster, with the threads that serve it.

use std::{
    ffi::c_int,
    sync::{Arc, Mutex},
    time::Duration,
};

use client::{
    Cluster, CommandArguments, CommandReply, Error, OpBuilder, Options, PublishedMap,
    ceph::{Settings, connect},
};
use tokio::{
    runtime::{self, Runtime},
    sync::Semaphore,
};

use crate::{
    callbacks::{Callbacks, block_signals, lock},
    completion::{Attachment, Completion, Outcome},
    errno::{Errno, Result},
    executor::{Admission, Executor},
    export::explain,
};

pub(crate) struct Connection {
    pub cluster: Cluster,
    /// The same connection with the configured timeouts, which each request of an image obeys.
    pub image_cluster: Cluster,
    /// Follows the options that the program sets after it has connected.
    pub image_defaults: Mutex<block::Defaults>,
    pub executor: Arc<Executor>,
    pub notify_timeout: Duration,
    operation_timeout: Option<Duration>,
    monitor_timeout: Option<Duration>,
    handle: runtime::Handle,
    runtime: Mutex<Option<Runtime>>,
    /// Has no permits, and is closed on shutdown.
    open: Semaphore,
}

impl Connection {
    pub fn open(settings: &Settings) -> client::Result<Self> {
        let no_thread = |error| Error::internal(format!("cannot start a thread: {error}"));
        let options = Options {
            operations_max: settings.count("objecter_inflight_ops")?,
            bytes_max: settings.count("objecter_inflight_op_bytes")?,
            timeout: None,
        };
        let operation_timeout = settings.timeout("rados_osd_op_timeout")?;
        let monitor_timeout = settings.timeout("rados_mon_op_timeout")?;
        let notify_timeout = settings.timeout("client_notify_timeout")?.unwrap_or_default();
        let connect_timeout = settings.timeout("client_mount_timeout")?;
        let config = settings.client_config()?;
        let image_defaults = Mutex::new(block::Defaults::from_settings(settings)?);
        if settings.explains_errors() {
            settings.warnings().iter().cloned().for_each(explain);
        }
        let runtime = runtime::Builder::new_multi_thread()
            .worker_threads(settings.count("ms_async_op_threads")?)
            .thread_name("ika-client")
            .on_thread_start(block_signals)
            .enable_all()
            .build()
            .map_err(no_thread)?;
        let cluster = runtime.block_on(within(connect_timeout, connect(config, options.clone())))?;
        let callbacks = Callbacks::start().map_err(no_thread)?;
        let executor = Executor::new(callbacks, options.operations_max, options.bytes_max);
        runtime.spawn(Arc::clone(&executor).run());
        let (handle, runtime, open) = (runtime.handle().clone(), Mutex::new(Some(runtime)), Semaphore::new(0));
        let image_cluster = cluster.with_timeouts(operation_timeout, monitor_timeout);
        Ok(Self {
            cluster,
            image_cluster,
            image_defaults,
            executor,
            operation_timeout,
            notify_timeout,
            monitor_timeout,
            handle,
            runtime,
            open,
        })
    }

    /// The images of a pool and namespace, with this connection's options.
    pub async fn images(&self, pool: &str, namespace: &str) -> client::Result<block::Images> {
        let defaults = lock(&self.image_defaults).clone();
        Ok(block::Images::new(&self.image_cluster, pool, namespace).await?.with_defaults(defaults))
    }

    /// Runs a blocking call on the calling thread. Fails with `ESHUTDOWN` if the connection is closed first.
    pub fn block_on<T>(&self, call: impl Future<Output = T>) -> Result<T> {
        self.handle.block_on(async {
            tokio::select! {
                biased;
                _ = self.open.acquire() => Err(Errno::SHUTDOWN),
                output = call => Ok(output),
            }
        })
    }

    /// Runs a blocking call of the client library or of a service.
    pub fn run<T>(&self, call: impl Future<Output = client::Result<T>>) -> Result<T> {
        Ok(self.block_on(call)??)
    }

    /// Starts an asynchronous call.
    pub fn start(
        &self,
        completion: Option<(Arc<Completion>, Attachment)>,
        admission: Admission,
        call: impl Future<Output = Outcome> + Send + 'static,
    ) -> Result<c_int> {
        let _runtime = self.handle.enter();
        self.executor.start(completion, admission, call).map(|()| 0)
    }

    /// Runs a task until it ends or the connection is closed.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> tokio::task::AbortHandle {
        self.handle.spawn(task).abort_handle()
    }

    /// Limits an operation to `rados_osd_op_timeout`.
    pub fn timed(&self, operation: OpBuilder) -> OpBuilder {
        match self.operation_timeout {
            Some(timeout) => operation.timeout(timeout),
            None => operation,
        }
    }

    /// Limits any other request to an OSD to `rados_osd_op_timeout`.
    pub async fn osd_request<T>(&self, request: impl Future<Output = client::Result<T>>) -> client::Result<T> {
        within(self.operation_timeout, request).await
    }

    /// Limits a request to the monitors to `rados_mon_op_timeout`.
    pub async fn monitor_request<T>(&self, request: impl Future<Output = client::Result<T>>) -> client::Result<T> {
        within(self.monitor_timeout, request).await
    }

    /// Runs a blocking request to the monitors.
    pub fn request<T>(&self, request: impl Future<Output = client::Result<T>>) -> Result<T> {
        self.block_on(self.monitor_request(request))?.map_err(|error| Errno::from_monitor(&error))
    }

    pub fn latest_map(&self) -> Result<Arc<PublishedMap>> {
        self.request(self.cluster.refresh_map())
    }

    /// Looks for something in the client's map, and then in the monitors' latest map.
    pub fn find<T>(&self, find: impl Fn(&PublishedMap) -> Option<T>) -> Result<T> {
        match find(&self.cluster.map()) {
            Some(found) => Ok(found),
            None => find(&*self.latest_map()?).ok_or(Errno::NOT_FOUND),
        }
    }

    pub fn command(&self, prefix: &str, arguments: &[(&str, &str)]) -> Result<CommandReply> {
        let arguments: CommandArguments = arguments.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        self.request(guarded_command(&self.cluster, prefix, arguments, Vec::new().into()))
    }

    /// Runs a command that changes the map, and waits until this client has the new map.
    pub fn change(&self, prefix: &str, arguments: &[(&str, &str)]) -> Result<c_int> {
        self.command(prefix, arguments)?;
        self.latest_map().map(|_| 0)
    }

    /// Runs a read-only command and decodes its JSON.
    pub fn query<T: serde::de::DeserializeOwned>(&self, prefix: &str, arguments: &[(&str, &str)]) -> Result<T> {
        serde_json::from_slice(&self.command(prefix, arguments)?.output).map_err(|_| Errno::IO)
    }

    /// Fails every call in flight and ends the threads. Handles that still exist return `ESHUTDOWN` afterwards.
    pub fn close(&self) {
        self.open.close();
        {
            let _runtime = self.handle.enter();
            self.executor.close();
        }
        let runtime = lock(&self.runtime).take();
        drop(runtime);
    }
}

/// Sends a monitor command unless a guard refuses it.
pub(crate) async fn guarded_command(
    cluster: &Cluster,
    prefix: &str,
    arguments: CommandArguments,
    input: bytes::Bytes,
) -> client::Result<CommandReply> {
    Box::pin(block::guard_command(cluster, &prefix.split_whitespace().collect::<Vec<_>>(), &arguments)).await?;
    cluster.command(prefix, arguments, input).await
}

pub(crate) async fn within<T>(
    timeout: Option<Duration>,
    request: impl Future<Output = client::Result<T>>,
) -> client::Result<T> {
    let Some(timeout) = timeout else { return request.await };
    let late = |_| Error::retry(format!("the cluster did not reply within {timeout:?}"));
    tokio::time::timeout(timeout, request).await.map_err(late)?
}
