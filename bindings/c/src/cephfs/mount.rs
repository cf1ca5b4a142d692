//! The mount handle: creation, configuration, mounting and release.

use std::{
    ffi::{c_int, c_uint},
    sync::{Arc, Mutex},
    time::Duration,
};

use client::{
    Error,
    ceph::{Settings, Source},
    mds::FsMap,
};
use filesystem::{Credentials, FileSystem, MountOptions};
use nix::unistd::{getegid, geteuid};
use types::Release;

use super::{freeze, session::Session};
use crate::{
    callbacks::lock,
    errno::{Errno, Result, fit},
    pointers::{Array, Buffer, Handle, Opaque, Out, Text},
    rados::cluster::{Client, Rados, parse_arguments},
};

/// `CEPH_RECLAIM_RESET`.
const RECLAIM_RESET: c_uint = 1;
/// How long the locks of a named session wait for a successor by default.
const RETENTION_MIN: Duration = Duration::from_secs(100);
/// How long `ceph_abort_conn` tries to return the leases of a named session.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(5);

/// Ganesha names its sessions after the host. `ika nfs run` makes the names unique through the environment.
fn with_suffix(name: &str, variable: &str) -> String {
    format!("{name}{}", std::env::var_os(variable).unwrap_or_default().display())
}

/// The user of the options `client_mount_uid` and `client_mount_gid`. Ceph: -1 stands for the id of the process.
fn configured_user(settings: &Settings) -> client::Result<Option<Credentials>> {
    let id = |name: &str| {
        let text = settings.get(name).ok().filter(|text| text != "-1");
        let invalid = |text: &str| Error::invalid(format!("invalid {name} `{text}`: expected a number, or -1"));
        text.map(|text| text.parse::<u32>().map_err(|_| invalid(&text))).transpose()
    };
    let (uid, gid) = (id("client_mount_uid")?, id("client_mount_gid")?);
    let user = || Credentials::new(uid.unwrap_or(geteuid().into()), gid.unwrap_or(getegid().into()), Vec::new());
    Ok(uid.or(gid).is_some().then(user))
}

/// `struct ceph_mount_info *`.
pub(super) type CephMount = Handle<Mount>;

/// `struct ceph_client_callback_args`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(super) struct ClientCallbacks {
    handle: Opaque,
    _caches: [Opaque; 4],
    umask: Option<unsafe extern "C" fn(Opaque) -> u32>,
    _release: Opaque,
}

/// The umask of a mount: a value, or the program's callback.
#[derive(Default)]
pub(super) struct Umask(Mutex<(u32, Option<ClientCallbacks>)>);

impl Umask {
    pub fn get(&self) -> u32 {
        let (value, callbacks) = *lock(&self.0);
        match callbacks {
            // SAFETY: the program registered this function together with its argument.
            Some(ClientCallbacks { handle, umask: Some(umask), .. }) => unsafe { umask(handle) & 0o777 },
            _ => value,
        }
    }
}

pub(super) struct Mount {
    client: Arc<Client>,
    umask: Arc<Umask>,
    pub default_user: Mutex<Option<Credentials>>,
    session: Mutex<Option<Arc<Session>>>,
    /// The session name and the predecessor of the next mount. Held while mounting.
    mounting: Mutex<MountOptions>,
}

impl CephMount {
    /// Fails with `ENOTCONN` unless the file system is mounted.
    pub(super) fn session(self) -> Result<Arc<Session>> {
        freeze::check();
        lock(&self.get()?.session).clone().ok_or(Errno::NOT_CONNECTED)
    }

    fn set_option(self, name: &str, value: &str) -> Result<c_int> {
        self.get()?.client.configure(|settings| settings.set(Source::Program, name, value)).map(|()| 0)
    }
}

impl Mount {
    fn create(out: Out<CephMount>, client: Client) -> Result<c_int> {
        let (umask, default_user, session, mounting) = Default::default();
        out.required()?.store(Handle::new(Self { client: Arc::new(client), umask, default_user, session, mounting }))
    }

    fn connect(&self) -> Result<c_int> {
        match self.client.connect() {
            Err(Errno(libc::EISCONN)) => Ok(0),
            outcome => outcome,
        }
    }

    fn mount(&self, root: Option<&str>) -> Result<c_int> {
        let mut next = lock(&self.mounting);
        if lock(&self.session).is_some() {
            return Err(Errno(libc::EISCONN));
        }
        self.connect()?;
        let (connection, settings) = (Arc::clone(self.client.connection()?), self.client.settings());
        let option = |name: &str| settings.get(name).ok().filter(|value| !value.is_empty());
        let fs_map = FsMap::of(&*connection.latest_map()?)?;
        let mut options = next.clone();
        options.admission = freeze::watch()?;
        options.lock_retention = options.lock_retention.max(RETENTION_MIN);
        options.path = root.map(str::to_owned).or_else(|| option("client_mountpoint")).unwrap_or_default();
        options.snapshot_directory = option("client_snapdir");
        let configured_user = self.client.configure(|settings| configured_user(settings))?;
        let timeout = settings.timeout("client_mount_timeout")?;
        let mounting = async {
            // As in Ceph, the default is the oldest file system.
            let oldest = fs_map.file_systems.values().min_by_key(|entry| entry.root).map(|entry| entry.name.clone());
            let name = option("client_fs").or_else(|| option("client_mds_namespace")).or(oldest);
            let name =
                name.ok_or_else(|| Error::not_found("the cluster has no file system; run `ika fs volume create`"))?;
            let id = fs_map.file_system(&name)?.root.0;
            let fs = FileSystem::mount(&connection.cluster, &name, options).await?;
            Ok(Session::new(Arc::clone(&connection), fs, name, id, Arc::clone(&self.umask)))
        };
        let session = connection.block_on(crate::connection::within(timeout, mounting))?;
        let mut session = self.client.configure(|_| session)?;
        session.checks_permissions = option("client_permissions").is_none_or(|value| value == "true");
        session.default_user = lock(&self.default_user).clone().or(configured_user);
        next.predecessor.clear();
        *lock(&self.session) = Some(Arc::new(session));
        Ok(0)
    }

    fn unmount(&self) -> Result<c_int> {
        let session = lock(&self.session).take().ok_or(Errno::NOT_CONNECTED)?;
        session.done(session.fs.unmount())
    }
}

export!(
    /// Returns a description of the library, and the version of the libcephfs API that it implements.
    fn ceph_version(major: Out<c_int>, minor: Out<c_int>, patch: Out<c_int>) -> Text {
        major.set(10);
        minor.set(0);
        patch.set(2);
        Ok(Text::lend(concat!("ika ", env!("CARGO_PKG_VERSION"), "\0").as_bytes()))
    }

    /// Creates a handle for the user `client.ID`, and applies `CEPH_ARGS`. NULL means its `--id`, or else `admin`.
    fn ceph_create(mount: Out<CephMount>, id: Text) -> c_int {
        Mount::create(mount, Client::named(None, id.optional_text()?.map(|id| format!("client.{id}")).as_deref())?)
    }

    /// Creates a handle with a copy of a librados handle's configuration.
    fn ceph_create_from_rados(mount: Out<CephMount>, cluster: Rados) -> c_int {
        Mount::create(mount, Client::new(cluster.get()?.settings()))
    }

    /// Reads the first existing file in a list of paths. NULL means `CEPH_CONF`, or else the default search path.
    fn ceph_conf_read_file(mount: CephMount, paths: Text) -> c_int {
        mount.get()?.client.read_file(paths)
    }

    /// Applies the library's options among command-line arguments.
    fn ceph_conf_parse_argv(mount: CephMount, argc: c_int, argv: Out<Text>) -> c_int {
        parse_arguments(Handle::existing(&mount.get()?.client), argc, argv).map(|_| 0)
    }

    /// Applies the command-line options in an environment variable. NULL means `CEPH_ARGS`.
    fn ceph_conf_parse_env(mount: CephMount, variable: Text) -> c_int {
        let variable = variable.optional_text()?.unwrap_or("CEPH_ARGS");
        mount.get()?.client.configure(|settings| settings.parse_environment(variable)).map(|()| 0)
    }

    /// Sets an option. Returns -ENOENT for an unknown name.
    fn ceph_conf_set(mount: CephMount, option: Text, value: Text) -> c_int {
        mount.set_option(option.text()?, value.text()?)
    }

    /// Copies an option's value. Returns -ENAMETOOLONG if the buffer is too small.
    fn ceph_conf_get(mount: CephMount, option: Text, buffer: Buffer, length: usize) -> c_int {
        let value = mount.get()?.client.settings().get(option.text()?)?;
        if value.len() >= length {
            return Err(Errno(libc::ENAMETOOLONG));
        }
        buffer.fill_text(length, value).map(|_| 0)
    }

    /// Sets the option `client_mount_timeout`.
    fn ceph_set_mount_timeout(mount: CephMount, seconds: u32) -> c_int {
        mount.set_option("client_mount_timeout", &seconds.to_string())
    }

    /// Sets the option `client_fs`, which names the file system to mount.
    fn ceph_select_filesystem(mount: CephMount, name: Text) -> c_int {
        if mount.session().is_ok() { Err(Errno(libc::EISCONN)) } else { mount.set_option("client_fs", name.text()?) }
    }

    /// Starts the handle's threads and connects to the monitors, unless that has been done.
    fn ceph_init(mount: CephMount) -> c_int {
        mount.get()?.connect()
    }

    /// Mounts a directory of the file system. NULL means the option `client_mountpoint`, or else `/`.
    fn ceph_mount(mount: CephMount, root: Text) -> c_int {
        mount.get()?.mount(root.optional_text()?)
    }

    /// Returns 1 if the file system is mounted, and otherwise 0.
    fn ceph_is_mounted(mount: CephMount) -> c_int {
        Ok(mount.session().is_ok().into())
    }

    /// Returns the id of the mounted file system.
    fn ceph_get_fs_cid(mount: CephMount) -> i64 {
        fit(mount.session()?.file_system_id)
    }

    /// Returns the id of the handle's connection to the monitors, or 0 before `ceph_init`.
    fn ceph_get_instance_id(mount: CephMount) -> u64 {
        Ok(mount.get()?.client.connection()?.cluster.client_id().0)
    }

    /// Sets the umask, which is initially 0, and returns the previous one.
    fn ceph_umask(mount: CephMount, mode: u32) -> u32 {
        Ok(std::mem::replace(&mut lock(&mount.get()?.umask.0).0, mode & 0o777))
    }

    /// Registers the callback that supplies the umask. The other callbacks are never called.
    fn ceph_ll_register_callbacks(mount: CephMount, callbacks: Array<ClientCallbacks>) {
        lock(&mount.get()?.umask.0).1 = callbacks.get();
        Ok(())
    }

    /// Makes all writes of this mount durable.
    fn ceph_sync_fs(mount: CephMount) -> c_int {
        let session = mount.session()?;
        session.done(session.fs.sync())
    }

    /// Writes all buffered data, closes all files and ends the sessions. The handle can be mounted again.
    fn ceph_unmount(mount: CephMount) -> c_int {
        mount.get()?.unmount()
    }

    /// Names the session of the next mount. If it crashes or is aborted, its locks are kept for a successor.
    fn ceph_set_uuid(mount: CephMount, uuid: Text) {
        lock(&mount.get()?.mounting).session_name = with_suffix(uuid.text()?, "IKA_SESSION_SUFFIX");
        Ok(())
    }

    /// Sets how long the locks of a named session wait for a successor: at least 100 and at most 300 seconds.
    fn ceph_set_session_timeout(mount: CephMount, seconds: c_uint) {
        lock(&mount.get()?.mounting).lock_retention = Duration::from_secs(seconds.into());
        Ok(())
    }

    /// Makes the next mount end this user's session of that name, if there is one. Only that mount can take its locks
    /// for 100 seconds. Returns -EOPNOTSUPP unless `flags` is `CEPH_RECLAIM_RESET` and the cluster has release 4.
    fn ceph_start_reclaim(mount: CephMount, uuid: Text, flags: c_uint) -> c_int {
        if mount.session().is_ok() {
            return Err(Errno(libc::EISCONN));
        }
        let mount = mount.get()?;
        mount.connect()?;
        if flags != RECLAIM_RESET || !mount.client.connection()?.latest_map()?.daemons_support(Release::FOURTH) {
            return Err(Errno::UNSUPPORTED);
        }
        lock(&mount.mounting).predecessor = with_suffix(uuid.text()?, "IKA_PREDECESSOR_SUFFIX");
        Ok(0)
    }

    /// Does nothing, because a reset needs no second step.
    fn ceph_finish_reclaim(_mount: CephMount) {
        Ok(())
    }

    /// Ends the connection. Buffered data may be lost, and the handle can only be released. A named session first tries
    /// for five seconds to return its leases, so that other clients do not wait for it.
    fn ceph_abort_conn(mount: CephMount) -> c_int {
        let session = lock(&mount.get()?.session).take().ok_or(Errno::NOT_CONNECTED)?;
        let is_named = !lock(&mount.get()?.mounting).session_name.is_empty();
        let retire = crate::connection::within(Some(RETIRE_TIMEOUT), async { Ok(session.fs.retire().await?) });
        let retired = if is_named { session.connection.block_on(retire) } else { Ok(Ok(())) };
        session.connection.close();
        Ok(retired?.map(|()| 0)?)
    }

    /// Releases the handle. Returns -EISCONN while the file system is mounted.
    fn ceph_release(mount: CephMount) -> c_int {
        if mount.session().is_ok() { Err(Errno(libc::EISCONN)) } else { mount.release().map(|_| 0) }
    }

    /// Unmounts the file system if it is mounted, and releases the handle. Use `ceph_unmount` to see write errors.
    fn ceph_shutdown(mount: CephMount) {
        mount.release()?.unmount().map(drop)
    }

    /// Frees a buffer that the library returned.
    fn ceph_buffer_free(buffer: Buffer) {
        buffer.free();
        Ok(())
    }
);
