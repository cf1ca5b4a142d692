//! The cluster handle: creation, configuration, connection and shutdown.

use std::{
    ffi::c_int,
    sync::{Arc, Mutex, OnceLock},
};

use client::ceph::{EarlyArguments, Settings, Source};
use replies::pool::Df;
use types::{EntityKind, EntityName};

use super::{cluster_log::Subscription, service::Registration, watch::Watches};
use crate::{
    callbacks::lock,
    connection::Connection,
    errno::{Errno, Result, fit},
    export::explain,
    pointers::{Buffer, Handle, Out, Text},
};

/// `rados_t`.
pub(crate) type Rados = Handle<Client>;
/// `rados_config_t`. It refers to the cluster handle that owns the configuration.
pub(crate) type Context = Handle<Client>;

pub(crate) struct Client {
    settings: Mutex<Settings>,
    /// Held during `rados_connect`.
    connecting: Mutex<()>,
    connection: OnceLock<Arc<Connection>>,
    pub watches: Watches,
    pub log: Mutex<Option<Subscription>>,
    pub service: Registration,
}

impl Client {
    pub fn new(settings: Settings) -> Self {
        let (connecting, connection, watches, log, service) = Default::default();
        Self { settings: Mutex::new(settings), connecting, connection, watches, log, service }
    }

    /// A client with `CEPH_ARGS` applied. Without `name`, the user is the one in `CEPH_ARGS`, or else `client.admin`.
    pub fn named(cluster_name: Option<&str>, name: Option<&str>) -> Result<Self> {
        let name: EntityName = match name {
            Some(name) => name.parse()?,
            None => EarlyArguments::from_environment()
                .inspect_err(|error| explain(error))?
                .name
                .unwrap_or_else(|| EntityName::new(EntityKind::Client, "admin")),
        };
        if name.kind != EntityKind::Client {
            return Err(Errno::INVALID);
        }
        let mut settings = Settings::new(cluster_name.filter(|name| !name.is_empty()).map(str::to_owned), name);
        settings.parse_environment("CEPH_ARGS").map_err(|error| explained(&settings, &error))?;
        Ok(Self::new(settings))
    }

    fn create_named(out: Out<Rados>, cluster_name: Option<&str>, name: Option<&str>) -> Result<c_int> {
        out.required()?.store(Handle::new(Self::named(cluster_name, name)?))
    }

    pub fn settings(&self) -> Settings {
        lock(&self.settings).clone()
    }

    pub fn read_file(&self, paths: Text) -> Result<c_int> {
        let mut settings = lock(&self.settings);
        match settings.read_file(paths.optional_text()?) {
            Ok(()) => self.apply_image_options(&settings).map(|()| 0),
            // Programs try the default path and go on without a file.
            Err(error) if error.kind == client::ErrorKind::NotFound => Err(Errno::NOT_FOUND),
            Err(error) => Err(explained(&settings, &error)),
        }
    }

    pub fn connect(&self) -> Result<c_int> {
        let _connecting = lock(&self.connecting);
        if self.connection.get().is_some() {
            return Err(Errno(libc::EISCONN));
        }
        let settings = self.settings();
        let connection = Connection::open(&settings).map_err(|error| explained(&settings, &error))?;
        self.service.send_beacons(self.connection.get_or_init(|| Arc::new(connection)));
        Ok(0)
    }

    pub fn connection(&self) -> Result<&Arc<Connection>> {
        self.connection.get().ok_or(Errno::NOT_CONNECTED)
    }

    pub fn configure<T>(&self, change: impl FnOnce(&mut Settings) -> client::Result<T>) -> Result<T> {
        let mut settings = lock(&self.settings);
        let result = change(&mut settings).map_err(|error| explained(&settings, &error))?;
        self.apply_image_options(&settings).map(|()| result)
    }

    /// Ceph: librbd reads its options whenever it creates or opens an image.
    fn apply_image_options(&self, settings: &Settings) -> Result<()> {
        if let Some(connection) = self.connection.get() {
            *lock(&connection.image_defaults) =
                block::Defaults::from_settings(settings).map_err(|error| explained(settings, &error))?;
        }
        Ok(())
    }
}

/// Ends the threads of a connection that was established while another thread called `rados_shutdown`.
impl Drop for Client {
    fn drop(&mut self) {
        if let Some(connection) = self.connection.get() {
            connection.close();
        }
    }
}

impl Rados {
    /// Fails with `ENOTCONN` before `rados_connect`.
    pub fn connection(self) -> Result<Arc<Connection>> {
        self.get()?.connection().cloned()
    }
}

fn explained(settings: &Settings, error: &client::Error) -> Errno {
    if settings.explains_errors() {
        explain(error);
    }
    Errno::from_monitor(error)
}

/// Applies a command line. Returns the arguments that are not options of the library.
pub(crate) fn parse_arguments(cluster: Rados, argc: c_int, argv: Out<Text>) -> Result<Vec<Text>> {
    let pointers = argv.slice(fit(argc)?)?;
    let words = pointers.iter().map(Text::bytes).collect::<Result<Vec<_>>>()?;
    let remainder = cluster.get()?.configure(|settings| settings.parse_arguments(Source::Arguments, &words))?;
    Ok(remainder.into_iter().map(|index| pointers[index]).collect())
}

/// `struct rados_cluster_stat_t`.
#[repr(C)]
pub(crate) struct ClusterStat {
    kb: u64,
    kb_used: u64,
    kb_avail: u64,
    num_objects: u64,
}

export!(
    /// Returns the version of the librados API that the library implements.
    fn rados_version(major: Out<c_int>, minor: Out<c_int>, extra: Out<c_int>) {
        major.set(3);
        minor.set(0);
        extra.set(0);
        Ok(())
    }

    /// Creates a handle for the user `client.ID`, and applies `CEPH_ARGS`. NULL means its `--id`, or else `admin`.
    fn rados_create(cluster: Out<Rados>, id: Text) -> c_int {
        Client::create_named(cluster, None, id.optional_text()?.map(|id| format!("client.{id}")).as_deref())
    }

    /// Creates a handle for a full user name such as `client.admin`. `cluster_name` is the value of `$cluster`.
    fn rados_create2(cluster: Out<Rados>, cluster_name: Text, name: Text, _flags: u64) -> c_int {
        Client::create_named(cluster, cluster_name.optional_text()?, name.optional_text()?)
    }

    /// Creates a handle with a copy of another handle's configuration.
    fn rados_create_with_context(cluster: Out<Rados>, context: Context) -> c_int {
        cluster.required()?.store(Handle::new(Client::new(context.get()?.settings())))
    }

    /// Returns the handle's configuration, which is valid until `rados_shutdown`.
    fn rados_cct(cluster: Rados) -> Context {
        Ok(cluster)
    }

    /// Reads the first existing file in a list of paths. NULL means `CEPH_CONF`, or else the default search path.
    fn rados_conf_read_file(cluster: Rados, paths: Text) -> c_int {
        cluster.get()?.read_file(paths)
    }

    /// Applies the library's options among command-line arguments, such as `--keyring FILE`.
    fn rados_conf_parse_argv(cluster: Rados, argc: c_int, argv: Out<Text>) -> c_int {
        parse_arguments(cluster, argc, argv).map(|_| 0)
    }

    /// Applies command-line options, and fills the `argc` slots of `remainder` with the other arguments, then NULLs.
    fn rados_conf_parse_argv_remainder(cluster: Rados, argc: c_int, argv: Out<Text>, remainder: Out<Text>) -> c_int {
        let mut others = parse_arguments(cluster, argc, argv)?;
        others.resize(fit(argc)?, Text::NULL);
        remainder.fill(others.len(), &others).map(|()| 0)
    }

    /// Applies the command-line options in an environment variable. NULL means `CEPH_ARGS`.
    fn rados_conf_parse_env(cluster: Rados, variable: Text) -> c_int {
        let variable = variable.optional_text()?.unwrap_or("CEPH_ARGS");
        cluster.get()?.configure(|settings| settings.parse_environment(variable)).map(|()| 0)
    }

    /// Sets an option for a later `rados_connect`, or an `rbd_` option for the images that are created or opened later.
    /// Returns -ENOENT for an unknown name.
    fn rados_conf_set(cluster: Rados, option: Text, value: Text) -> c_int {
        let (option, value) = (option.text()?, value.text()?);
        cluster.get()?.configure(|settings| settings.set(Source::Program, option, value)).map(|()| 0)
    }

    /// Copies an option's value. Returns -ENAMETOOLONG if the buffer is too small.
    fn rados_conf_get(cluster: Rados, option: Text, buffer: Buffer, length: usize) -> c_int {
        let value = lock(&cluster.get()?.settings).get(option.text()?)?;
        if value.len() >= length {
            return Err(Errno(libc::ENAMETOOLONG));
        }
        buffer.fill_text(length, value).map(|_| 0)
    }

    /// Starts the handle's threads and connects to the monitors. A call that failed may be repeated.
    fn rados_connect(cluster: Rados) -> c_int {
        cluster.get()?.connect()
    }

    /// Releases the handle and ends its threads. Calls in flight complete with -ESHUTDOWN, and their callbacks run
    /// before this function returns. A write that was in flight may still take effect.
    fn rados_shutdown(cluster: Rados) {
        let client = cluster.release()?;
        lock(&client.log).take();
        client.watches.clear();
        client.connection().map(|connection| connection.close())
    }

    /// Copies the cluster ID as text, and returns its length. The buffer needs 37 bytes.
    fn rados_cluster_fsid(cluster: Rados, buffer: Buffer, length: usize) -> c_int {
        fit(buffer.fill_text(length, cluster.connection()?.cluster.map().map().cluster.to_string())?)
    }

    /// Returns the raw capacity and usage of the cluster.
    fn rados_cluster_stat(cluster: Rados, result: Out<ClusterStat>) -> c_int {
        let Df { stats, pools, .. } = cluster.connection()?.query("df", &[])?;
        result.required()?.set(ClusterStat {
            kb: stats.total_bytes >> 10,
            kb_used: stats.total_used_bytes >> 10,
            kb_avail: stats.total_avail_bytes >> 10,
            num_objects: pools.iter().map(|pool| pool.stats.objects).sum(),
        });
        Ok(0)
    }

    /// Waits until the client has the monitors' current cluster map.
    fn rados_wait_for_latest_osdmap(cluster: Rados) -> c_int {
        cluster.connection()?.latest_map().map(|_| 0)
    }

    /// Returns the ID that the monitors assigned to this connection, or 0 before `rados_connect`.
    fn rados_get_instance_id(cluster: Rados) -> u64 {
        Ok(cluster.connection()?.cluster.client_id().0)
    }

    /// Returns the name `client.ID` by which `rados_blocklist_add` fences this connection. Free it with `free`.
    fn rados_getaddrs(cluster: Rados, address: Out<Buffer>) -> c_int {
        let name = format!("client.{}", cluster.connection()?.cluster.client_id());
        address.required()?.set_allocated(Out::NULL, name.as_bytes()).map(|()| 0)
    }

    /// Fences the client `client.ID` for some seconds, or for the monitors' default time if `seconds` is 0. Network
    /// addresses are not supported.
    fn rados_blocklist_add(cluster: Rados, address: Buffer, seconds: u32) -> c_int {
        blocklist(cluster, address.text()?, seconds)
    }

    /// An older name of `rados_blocklist_add`.
    fn rados_blacklist_add(cluster: Rados, address: Buffer, seconds: u32) -> c_int {
        blocklist(cluster, address.text()?, seconds)
    }

    /// Frees a buffer that the library returned. NULL is ignored.
    fn rados_buffer_free(buffer: Buffer) {
        buffer.free();
        Ok(())
    }

    /// Sets `release` to 0, Ceph's number for an unknown release. ika's releases have no Ceph numbers.
    fn rados_get_min_compatible_osd(cluster: Rados, release: Out<i8>) -> c_int {
        cluster.connection().and_then(|_| release.store(0))
    }

    /// Sets both releases to 0, Ceph's number for an unknown release.
    fn rados_get_min_compatible_client(cluster: Rados, possible: Out<i8>, required: Out<i8>) -> c_int {
        cluster.connection().and_then(|_| possible.store(0)).and_then(|_| required.store(0))
    }
);

fn blocklist(cluster: Rados, client: &str, seconds: u32) -> Result<c_int> {
    if !client.starts_with("client.") {
        return Err(Errno::UNSUPPORTED);
    }
    let (connection, expire) = (cluster.connection()?, seconds.to_string());
    let arguments = [("client", client), ("expire", &expire)];
    connection.change("osd blocklist add", if seconds == 0 { &arguments[..1] } else { &arguments })?;
    let epoch = connection.request(connection.cluster.confirmed_map())?.epoch();
    connection.request(connection.cluster.set_epoch_barrier(epoch)).map(|()| 0)
}
