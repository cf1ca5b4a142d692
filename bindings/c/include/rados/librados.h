/*
 * The librados C API, as implemented by ika. It is binary-compatible with Ceph's librados.so.2.
 *
 * Unless its comment says otherwise, a function returns 0 on success and a negative errno value on failure. A function
 * that copies a string also copies its NUL byte, and returns -ERANGE if the buffer is too small. All functions are
 * thread-safe. The manual is docs/using/c-libraries.md.
 */
#ifndef IKA_LIBRADOS_H
#define IKA_LIBRADOS_H

#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <sys/time.h>
#include <sys/types.h>
#include <time.h>
#include <unistd.h>

#ifdef __cplusplus
extern "C" {
#endif

#define LIBRADOS_VER_MAJOR 3
#define LIBRADOS_VER_MINOR 0
#define LIBRADOS_VER_EXTRA 0
#define LIBRADOS_VERSION(major, minor, extra) ((major) * 65536 + (minor) * 256 + (extra))
#define LIBRADOS_VERSION_CODE LIBRADOS_VERSION(LIBRADOS_VER_MAJOR, LIBRADOS_VER_MINOR, LIBRADOS_VER_EXTRA)
#define LIBRADOS_SUPPORTS_APP_METADATA 1
#define LIBRADOS_SUPPORTS_GETADDRS 1
#define LIBRADOS_SUPPORTS_WATCH 1

/* For rados_ioctx_set_namespace: list all namespaces. */
#define LIBRADOS_ALL_NSPACES "\x01"
/* For rados_ioctx_snap_set_read: read the live objects. */
#define LIBRADOS_SNAP_HEAD (UINT64_MAX - 1)

/* For rados_write_op_create. */
#define LIBRADOS_CREATE_IDEMPOTENT 0
#define LIBRADOS_CREATE_EXCLUSIVE 1

/* Lock flags: the caller may already hold the lock, or must already hold it. */
#define LIBRADOS_LOCK_FLAG_MAY_RENEW 1u
#define LIBRADOS_LOCK_FLAG_MUST_RENEW 2u
#define LIBRADOS_LOCK_FLAG_RENEW LIBRADOS_LOCK_FLAG_MAY_RENEW

/* Flags of one step. With FAILOK, the operation continues if the step fails. The FADVISE hints are ignored. */
enum {
    LIBRADOS_OP_FLAG_EXCL = 1 << 0,
    LIBRADOS_OP_FLAG_FAILOK = 1 << 1,
    LIBRADOS_OP_FLAG_FADVISE_RANDOM = 1 << 2,
    LIBRADOS_OP_FLAG_FADVISE_SEQUENTIAL = 1 << 3,
    LIBRADOS_OP_FLAG_FADVISE_WILLNEED = 1 << 4,
    LIBRADOS_OP_FLAG_FADVISE_DONTNEED = 1 << 5,
    LIBRADOS_OP_FLAG_FADVISE_NOCACHE = 1 << 6,
    LIBRADOS_OP_FLAG_FADVISE_FUA = 1 << 7
};

/*
 * Flags of a whole operation. FULL_TRY and FULL_FORCE make it fail instead of waiting for space. ORDERSNAP fails with
 * -EOPNOTSUPP. The others have no effect.
 */
enum {
    LIBRADOS_OPERATION_NOFLAG = 0,
    LIBRADOS_OPERATION_BALANCE_READS = 1 << 0,
    LIBRADOS_OPERATION_LOCALIZE_READS = 1 << 1,
    LIBRADOS_OPERATION_ORDER_READS_WRITES = 1 << 2,
    LIBRADOS_OPERATION_IGNORE_CACHE = 1 << 3,
    LIBRADOS_OPERATION_SKIPRWLOCKS = 1 << 4,
    LIBRADOS_OPERATION_IGNORE_OVERLAY = 1 << 5,
    LIBRADOS_OPERATION_FULL_TRY = 1 << 6,
    LIBRADOS_OPERATION_FULL_FORCE = 1 << 7,
    LIBRADOS_OPERATION_IGNORE_REDIRECT = 1 << 8,
    LIBRADOS_OPERATION_ORDERSNAP = 1 << 9,
    LIBRADOS_OPERATION_RETURNVEC = 1 << 10
};

/* Comparisons of xattrs and omap values, in byte order. */
enum {
    LIBRADOS_CMPXATTR_OP_EQ = 1,
    LIBRADOS_CMPXATTR_OP_NE,
    LIBRADOS_CMPXATTR_OP_GT,
    LIBRADOS_CMPXATTR_OP_GTE,
    LIBRADOS_CMPXATTR_OP_LT,
    LIBRADOS_CMPXATTR_OP_LTE
};

/* Flags of an allocation hint. The last two affect compression; the others are only stored. */
enum {
    LIBRADOS_ALLOC_HINT_FLAG_SEQUENTIAL_WRITE = 1 << 0,
    LIBRADOS_ALLOC_HINT_FLAG_RANDOM_WRITE = 1 << 1,
    LIBRADOS_ALLOC_HINT_FLAG_SEQUENTIAL_READ = 1 << 2,
    LIBRADOS_ALLOC_HINT_FLAG_RANDOM_READ = 1 << 3,
    LIBRADOS_ALLOC_HINT_FLAG_APPEND_ONLY = 1 << 4,
    LIBRADOS_ALLOC_HINT_FLAG_IMMUTABLE = 1 << 5,
    LIBRADOS_ALLOC_HINT_FLAG_SHORTLIVED = 1 << 6,
    LIBRADOS_ALLOC_HINT_FLAG_LONGLIVED = 1 << 7,
    LIBRADOS_ALLOC_HINT_FLAG_COMPRESSIBLE = 1 << 8,
    LIBRADOS_ALLOC_HINT_FLAG_INCOMPRESSIBLE = 1 << 9
};

typedef enum {
    LIBRADOS_CHECKSUM_TYPE_XXHASH32,
    LIBRADOS_CHECKSUM_TYPE_XXHASH64,
    LIBRADOS_CHECKSUM_TYPE_CRC32C
} rados_checksum_type_t;

/* Strict C99 does not declare this type. */
struct timespec;

/* Opaque handles. */
typedef void *rados_t, *rados_config_t, *rados_ioctx_t, *rados_completion_t;
typedef void *rados_write_op_t, *rados_read_op_t, *rados_xattrs_iter_t, *rados_omap_iter_t;
typedef void *rados_list_ctx_t, *rados_object_list_cursor;

typedef uint64_t rados_snap_t;

/* Raw capacity in KiB, and the objects of all pools. */
struct rados_cluster_stat_t {
    uint64_t kb, kb_used, kb_avail, num_objects;
};

struct rados_pool_stat_t {
    uint64_t num_bytes, num_kb; /* including replicas */
    uint64_t num_objects;
    uint64_t num_object_clones; /* always 0 */
    uint64_t num_object_copies;
    uint64_t num_objects_missing_on_primary; /* always 0 */
    uint64_t num_objects_unfound, num_objects_degraded;
    uint64_t num_rd, num_rd_kb, num_wr, num_wr_kb; /* always 0 */
    uint64_t num_user_bytes; /* excluding replicas */
    uint64_t compressed_bytes_orig, compressed_bytes, compressed_bytes_alloc; /* always 0 */
};

/* An empty string is a NULL pointer. */
typedef struct {
    size_t oid_length;
    char *oid;
    size_t nspace_length;
    char *nspace;
    size_t locator_length;
    char *locator;
} rados_object_list_item;

/* A watcher that acknowledged a notification. notifier_id is the watcher's client ID. */
struct notify_ack_t {
    uint64_t notifier_id, cookie;
    char *payload;
    uint64_t payload_len;
};

/* A watcher that did not acknowledge a notification in time. */
struct notify_timeout_t {
    uint64_t notifier_id, cookie;
};

/* Callbacks run one at a time on a thread of the cluster handle. Pointer arguments are valid until they return. */
typedef void (*rados_callback_t)(rados_completion_t completion, void *argument);
typedef void (*rados_watchcb_t)(uint8_t event, uint64_t version, void *argument);
typedef void (*rados_watchcb2_t)(void *argument, uint64_t notify_id, uint64_t cookie, uint64_t notifier, void *data,
    size_t length);
typedef void (*rados_watcherrcb_t)(void *argument, uint64_t cookie, int error);
typedef void (*rados_log_callback_t)(void *argument, const char *line, const char *who, uint64_t seconds,
    uint64_t nanoseconds, uint64_t sequence, const char *level, const char *message);
typedef void (*rados_log_callback2_t)(void *argument, const char *line, const char *channel, const char *who,
    const char *name, uint64_t seconds, uint64_t nanoseconds, uint64_t sequence, const char *level,
    const char *message);

/* The declarations below come from bindings/c/src/rados/. To update them: UPDATE=1 ./dev test -p ika-c header */
/* BEGIN GENERATED FUNCTIONS */

/* ---- Cluster handles and configuration ---- */

/* Returns the version of the librados API that the library implements. */
void rados_version(int *major, int *minor, int *extra);

/* Creates a handle for the user `client.ID`, and applies `CEPH_ARGS`. NULL means its `--id`, or else `admin`. */
int rados_create(rados_t *cluster, const char *id);

/* Creates a handle for a full user name such as `client.admin`. `cluster_name` is the value of `$cluster`. */
int rados_create2(rados_t *cluster, const char *cluster_name, const char *name, uint64_t flags);

/* Creates a handle with a copy of another handle's configuration. */
int rados_create_with_context(rados_t *cluster, rados_config_t context);

/* Returns the handle's configuration, which is valid until `rados_shutdown`. */
rados_config_t rados_cct(rados_t cluster);

/* Reads the first existing file in a list of paths. NULL means `CEPH_CONF`, or else the default search path. */
int rados_conf_read_file(rados_t cluster, const char *paths);

/* Applies the library's options among command-line arguments, such as `--keyring FILE`. */
int rados_conf_parse_argv(rados_t cluster, int argc, const char **argv);

/* Applies command-line options, and fills the `argc` slots of `remainder` with the other arguments, then NULLs. */
int rados_conf_parse_argv_remainder(rados_t cluster, int argc, const char **argv, const char **remainder);

/* Applies the command-line options in an environment variable. NULL means `CEPH_ARGS`. */
int rados_conf_parse_env(rados_t cluster, const char *variable);

/* Sets an option for a later `rados_connect`, or an `rbd_` option for the images that are created or opened later.
 * Returns -ENOENT for an unknown name. */
int rados_conf_set(rados_t cluster, const char *option, const char *value);

/* Copies an option's value. Returns -ENAMETOOLONG if the buffer is too small. */
int rados_conf_get(rados_t cluster, const char *option, char *buffer, size_t length);

/* Starts the handle's threads and connects to the monitors. A call that failed may be repeated. */
int rados_connect(rados_t cluster);

/* Releases the handle and ends its threads. Calls in flight complete with -ESHUTDOWN, and their callbacks run
 * before this function returns. A write that was in flight may still take effect. */
void rados_shutdown(rados_t cluster);

/* Copies the cluster ID as text, and returns its length. The buffer needs 37 bytes. */
int rados_cluster_fsid(rados_t cluster, char *buffer, size_t length);

/* Returns the raw capacity and usage of the cluster. */
int rados_cluster_stat(rados_t cluster, struct rados_cluster_stat_t *result);

/* Waits until the client has the monitors' current cluster map. */
int rados_wait_for_latest_osdmap(rados_t cluster);

/* Returns the ID that the monitors assigned to this connection, or 0 before `rados_connect`. */
uint64_t rados_get_instance_id(rados_t cluster);

/* Returns the name `client.ID` by which `rados_blocklist_add` fences this connection. Free it with `free`. */
int rados_getaddrs(rados_t cluster, char **address);

/* Fences the client `client.ID` for some seconds, or for the monitors' default time if `seconds` is 0. Network
 * addresses are not supported. */
int rados_blocklist_add(rados_t cluster, char *address, uint32_t seconds);

/* An older name of `rados_blocklist_add`. */
int rados_blacklist_add(rados_t cluster, char *address, uint32_t seconds);

/* Frees a buffer that the library returned. NULL is ignored. */
void rados_buffer_free(char *buffer);

/* Sets `release` to 0, Ceph's number for an unknown release. ika's releases have no Ceph numbers. */
int rados_get_min_compatible_osd(rados_t cluster, int8_t *release);

/* Sets both releases to 0, Ceph's number for an unknown release. */
int rados_get_min_compatible_client(rados_t cluster, int8_t *possible, int8_t *required);

/* ---- Pools ---- */

/* Lists the pools as NUL-terminated names followed by an empty name. Copies the names that fit, and returns the
 * size of the whole list. */
int rados_pool_list(rados_t cluster, char *buffer, size_t length);

/* Lists the IDs of a pool's inconsistent PGs, in the format of `rados_pool_list`. */
int rados_inconsistent_pg_list(rados_t cluster, int64_t pool, char *buffer, size_t length);

/* Returns the ID of a pool. */
int64_t rados_pool_lookup(rados_t cluster, const char *name);

/* Copies the name of a pool, and returns its length. */
int rados_pool_reverse_lookup(rados_t cluster, int64_t id, char *buffer, size_t length);

/* Creates a replicated pool with the cluster's defaults. Returns -EEXIST if the name is in use. */
int rados_pool_create(rados_t cluster, const char *name);

/* Creates a pool that uses the CRUSH rule with this ID. */
int rados_pool_create_with_crush_rule(rados_t cluster, const char *name, uint8_t rule);

/* Creates a pool. Returns -EOPNOTSUPP unless `auid` is `(uint64_t)-1`. */
int rados_pool_create_with_auid(rados_t cluster, const char *name, uint64_t auid);

/* Creates a pool with a CRUSH rule. Returns -EOPNOTSUPP unless `auid` is `(uint64_t)-1`. */
int rados_pool_create_with_all(rados_t cluster, const char *name, uint64_t auid, uint8_t rule);

/* Returns the ID of the pool itself, because there are no cache tiers. */
int rados_pool_get_base_tier(rados_t cluster, int64_t pool, int64_t *base_tier);

/* Deletes a pool and all its objects. */
int rados_pool_delete(rados_t cluster, const char *name);

/* ---- I/O contexts ---- */

/* Opens a pool by name. */
int rados_ioctx_create(rados_t cluster, const char *pool_name, rados_ioctx_t *io);

/* Opens a pool by ID. */
int rados_ioctx_create2(rados_t cluster, int64_t pool_id, rados_ioctx_t *io);

/* Releases the context. Calls in flight continue, and their callbacks may still use the context. */
void rados_ioctx_destroy(rados_ioctx_t io);

/* Returns the cluster handle that the context was created from. */
rados_t rados_ioctx_get_cluster(rados_ioctx_t io);

/* Returns the configuration of the context's cluster handle. */
rados_config_t rados_ioctx_cct(rados_ioctx_t io);

/* Returns the ID of the context's pool. */
int64_t rados_ioctx_get_id(rados_ioctx_t io);

/* Copies the name of the context's pool, and returns its length. */
int rados_ioctx_get_pool_name(rados_ioctx_t io, char *buffer, unsigned int length);

/* Returns the pool's usage as the manager last reported it. */
int rados_ioctx_pool_stat(rados_ioctx_t io, struct rados_pool_stat_t *result);

/* Places objects by `key` instead of by name. NULL removes the key. */
void rados_ioctx_locator_set_key(rados_ioctx_t io, const char *key);

/* Selects a namespace. NULL is the default namespace. `LIBRADOS_ALL_NSPACES` is valid only for listing. */
void rados_ioctx_set_namespace(rados_ioctx_t io, const char *name);

/* Copies the context's namespace, and returns its length. */
int rados_ioctx_get_namespace(rados_ioctx_t io, char *buffer, unsigned int length);

/* Returns the version of the object that the context's last blocking call read or wrote. */
uint64_t rados_get_last_version(rados_ioctx_t io);

/* Makes writes fail with -ENOSPC or -EDQUOT instead of waiting for space. */
void rados_set_pool_full_try(rados_ioctx_t io);

/* Makes writes wait for space, which is the default. */
void rados_unset_pool_full_try(rados_ioctx_t io);

/* An older name of `rados_set_pool_full_try`. */
void rados_set_osdmap_full_try(rados_ioctx_t io);

/* An older name of `rados_unset_pool_full_try`. */
void rados_unset_osdmap_full_try(rados_ioctx_t io);

/* Sets `required` to 1 for an erasure-coded pool, and to 0 otherwise. */
int rados_ioctx_pool_requires_alignment2(rados_ioctx_t io, int *required);

/* Gets 1 for an erasure-coded pool, which accepts writes at any offset, and 0 for a replicated pool. */
int rados_ioctx_pool_required_alignment2(rados_ioctx_t io, uint64_t *bytes);

/* An older form of `rados_ioctx_pool_requires_alignment2`, which returns the result. */
int rados_ioctx_pool_requires_alignment(rados_ioctx_t io);

/* An older form of `rados_ioctx_pool_required_alignment2`, which returns the result. */
uint64_t rados_ioctx_pool_required_alignment(rados_ioctx_t io);

/* ---- Pool applications ---- */

/* Tags the pool for an application. Without `force`, returns -EPERM if the pool has another application. */
int rados_application_enable(rados_ioctx_t io, const char *application, int force);

/* Lists the pool's applications as NUL-terminated names. `length` is the buffer's size on entry and the list's
 * size on return. Returns -ERANGE if the buffer is too small. */
int rados_application_list(rados_ioctx_t io, char *names, size_t *length);

/* Copies one metadata value. `length` is the buffer's size on entry and the value's size on return. */
int rados_application_metadata_get(rados_ioctx_t io, const char *application, const char *key, char *value,
    size_t *length);

/* Sets one metadata value. */
int rados_application_metadata_set(rados_ioctx_t io, const char *application, const char *key, const char *value);

/* Removes one metadata value. */
int rados_application_metadata_remove(rados_ioctx_t io, const char *application, const char *key);

/* Lists an application's metadata keys and values, each in the format of `rados_application_list`. */
int rados_application_metadata_list(rados_ioctx_t io, const char *application, char *keys, size_t *keys_length,
    char *values, size_t *values_length);

/* ---- Objects ---- */

/* Writes at an offset, and creates the object if necessary. Returns 0 once the data is durable. */
int rados_write(rados_ioctx_t io, const char *object, const char *data, size_t length, uint64_t offset);

/* Replaces the object's data. */
int rados_write_full(rados_ioctx_t io, const char *object, const char *data, size_t length);

/* Fills `length` bytes with a pattern. `length` must be a multiple of `data_length`. */
int rados_writesame(rados_ioctx_t io, const char *object, const char *data, size_t data_length, size_t length,
    uint64_t offset);

/* Appends to the object. */
int rados_append(rados_ioctx_t io, const char *object, const char *data, size_t length);

/* Reads up to `length` bytes, and returns their number. */
int rados_read(rados_ioctx_t io, const char *object, char *buffer, size_t length, uint64_t offset);

/* Computes a checksum of each chunk of a range. The result is a 32-bit count and the checksums. The seed and the
 * result are little-endian. */
int rados_checksum(rados_ioctx_t io, const char *object, rados_checksum_type_t kind, const char *seed,
    size_t seed_length, size_t length, uint64_t offset, size_t chunk_size, char *result, size_t result_length);

/* Removes the object. */
int rados_remove(rados_ioctx_t io, const char *object);

/* Truncates the object, or extends it with zeros. */
int rados_trunc(rados_ioctx_t io, const char *object, uint64_t size);

/* Compares a range with `data`. If they differ, returns -4095 minus the index of the first byte that differs. */
int rados_cmpext(rados_ioctx_t io, const char *object, const char *data, size_t length, uint64_t offset);

/* Returns the object's size and modification time. Either pointer may be NULL. */
int rados_stat(rados_ioctx_t io, const char *object, uint64_t *size, time_t *modified);

/* Returns the object's size, and its modification time to the millisecond. */
int rados_stat2(rados_ioctx_t io, const char *object, uint64_t *size, struct timespec *modified);

/* Copies an xattr and returns its length. Returns -ENODATA if it does not exist, and -ERANGE if it does not fit. */
int rados_getxattr(rados_ioctx_t io, const char *object, const char *name, char *buffer, size_t length);

/* Returns an iterator over all xattrs. Release it with `rados_getxattrs_end`. */
int rados_getxattrs(rados_ioctx_t io, const char *object, rados_xattrs_iter_t *iterator);

/* Sets an xattr. */
int rados_setxattr(rados_ioctx_t io, const char *object, const char *name, const char *value, size_t length);

/* Removes an xattr. */
int rados_rmxattr(rados_ioctx_t io, const char *object, const char *name);

/* Calls an object class method, and returns the length of its output. Returns -ERANGE if the output does not fit. */
int rados_exec(rados_ioctx_t io, const char *object, const char *class_name, const char *method, const char *input,
    size_t input_length, char *output, size_t output_length);

/* Records the expected size of the object and of its writes, and creates the object if necessary. */
int rados_set_alloc_hint(rados_ioctx_t io, const char *object, uint64_t object_size, uint64_t write_size);

/* Records an allocation hint with `LIBRADOS_ALLOC_HINT_FLAG_*` flags. */
int rados_set_alloc_hint2(rados_ioctx_t io, const char *object, uint64_t object_size, uint64_t write_size,
    uint32_t flags);

/* ---- Asynchronous calls ---- */

/* Creates a completion. When its call is complete, `complete` and then `safe` run on the cluster handle's callback
 * thread. Either callback may be NULL. */
int rados_aio_create_completion(void *argument, rados_callback_t complete, rados_callback_t safe,
    rados_completion_t *completion);

/* Creates a completion with one callback, which may be NULL. */
int rados_aio_create_completion2(void *argument, rados_callback_t complete, rados_completion_t *completion);

/* Releases a completion. A call in flight continues, and its callbacks still run. */
void rados_aio_release(rados_completion_t completion);

/* Waits until the call is complete. A write that succeeded is then durable. */
int rados_aio_wait_for_complete(rados_completion_t completion);

/* Waits until the call is complete and its callbacks have returned. */
int rados_aio_wait_for_complete_and_cb(rados_completion_t completion);

/* Returns 1 if the call is complete, and 0 otherwise. */
int rados_aio_is_complete(rados_completion_t completion);

/* Returns 1 if the call is complete and its callbacks have returned, and 0 otherwise. */
int rados_aio_is_complete_and_cb(rados_completion_t completion);

/* An older name of `rados_aio_wait_for_complete`. */
int rados_aio_wait_for_safe(rados_completion_t completion);

/* An older name of `rados_aio_wait_for_complete_and_cb`. */
int rados_aio_wait_for_safe_and_cb(rados_completion_t completion);

/* An older name of `rados_aio_is_complete`. */
int rados_aio_is_safe(rados_completion_t completion);

/* An older name of `rados_aio_is_complete_and_cb`. */
int rados_aio_is_safe_and_cb(rados_completion_t completion);

/* Returns what the blocking form of the call would have returned. Valid once the call is complete. */
int rados_aio_get_return_value(rados_completion_t completion);

/* Returns the version of the object that the call read or wrote. */
uint64_t rados_aio_get_version(rados_completion_t completion);

/* Completes a call with -ECANCELED, unless it is already complete. The library no longer touches the call's
 * buffers once this function returns. A canceled write may still take effect. */
int rados_aio_cancel(rados_ioctx_t io, rados_completion_t completion);

/* Waits for the context's asynchronous writes and, unless it is called from a callback, for their callbacks. The
 * result of each write is in its own completion. */
int rados_aio_flush(rados_ioctx_t io);

/* Completes `completion` when the context's earlier asynchronous writes are complete. */
int rados_aio_flush_async(rados_ioctx_t io, rados_completion_t completion);

/* Starts `rados_write`. Like every asynchronous call, it copies its input before it returns. */
int rados_aio_write(rados_ioctx_t io, const char *object, rados_completion_t completion, const char *data,
    size_t length, uint64_t offset);

/* Starts `rados_write_full`. */
int rados_aio_write_full(rados_ioctx_t io, const char *object, rados_completion_t completion, const char *data,
    size_t length);

/* Starts `rados_writesame`. */
int rados_aio_writesame(rados_ioctx_t io, const char *object, rados_completion_t completion, const char *data,
    size_t data_length, size_t length, uint64_t offset);

/* Starts `rados_append`. */
int rados_aio_append(rados_ioctx_t io, const char *object, rados_completion_t completion, const char *data,
    size_t length);

/* Starts `rados_remove`. */
int rados_aio_remove(rados_ioctx_t io, const char *object, rados_completion_t completion);

/* Starts `rados_read`. Like every output argument, the buffer must stay valid until the call is complete. */
int rados_aio_read(rados_ioctx_t io, const char *object, rados_completion_t completion, char *buffer, size_t length,
    uint64_t offset);

/* Starts `rados_stat`. */
int rados_aio_stat(rados_ioctx_t io, const char *object, rados_completion_t completion, uint64_t *size,
    time_t *modified);

/* Starts `rados_stat2`. */
int rados_aio_stat2(rados_ioctx_t io, const char *object, rados_completion_t completion, uint64_t *size,
    struct timespec *modified);

/* Starts `rados_cmpext`. */
int rados_aio_cmpext(rados_ioctx_t io, const char *object, rados_completion_t completion, const char *data,
    size_t length, uint64_t offset);

/* Starts `rados_exec`. */
int rados_aio_exec(rados_ioctx_t io, const char *object, rados_completion_t completion, const char *class_name,
    const char *method, const char *input, size_t input_length, char *output, size_t output_length);

/* Starts `rados_getxattr`. */
int rados_aio_getxattr(rados_ioctx_t io, const char *object, rados_completion_t completion, const char *name,
    char *buffer, size_t length);

/* Starts `rados_getxattrs`. */
int rados_aio_getxattrs(rados_ioctx_t io, const char *object, rados_completion_t completion,
    rados_xattrs_iter_t *iterator);

/* Starts `rados_setxattr`. */
int rados_aio_setxattr(rados_ioctx_t io, const char *object, rados_completion_t completion, const char *name,
    const char *value, size_t length);

/* Starts `rados_rmxattr`. */
int rados_aio_rmxattr(rados_ioctx_t io, const char *object, rados_completion_t completion, const char *name);

/* ---- Write operations ---- */

/* Creates an empty write operation. Its steps take effect together or not at all. A step with an invalid argument
 * makes the whole operation fail when it is run. */
rados_write_op_t rados_create_write_op(void);

/* Releases a write operation. A run that is in flight continues. */
void rados_release_write_op(rados_write_op_t op);

/* Sets `LIBRADOS_OP_FLAG_*` flags on the last step. */
void rados_write_op_set_flags(rados_write_op_t op, int flags);

/* Fails the operation with -ENOENT unless the object exists. */
void rados_write_op_assert_exists(rados_write_op_t op);

/* Fails the operation with -ERANGE if the object's version is higher, or with -EOVERFLOW if it is lower. */
void rados_write_op_assert_version(rados_write_op_t op, uint64_t version);

/* Fails the operation like `rados_cmpext` unless a range equals `data`. */
void rados_write_op_cmpext(rados_write_op_t op, const char *data, size_t length, uint64_t offset, int *status);

/* Fails the operation with -ECANCELED unless `value COMPARISON xattr` holds. */
void rados_write_op_cmpxattr(rados_write_op_t op, const char *name, uint8_t comparison, const char *value,
    size_t length);

/* Fails the operation with -ECANCELED unless `omap value COMPARISON value` holds. */
void rados_write_op_omap_cmp(rados_write_op_t op, const char *key, uint8_t comparison, const char *value,
    size_t length, int *status);

/* Compares an omap value whose key may contain NUL bytes. */
void rados_write_op_omap_cmp2(rados_write_op_t op, const char *key, uint8_t comparison, const char *value,
    size_t key_length, size_t value_length, int *status);

/* Sets an xattr. */
void rados_write_op_setxattr(rados_write_op_t op, const char *name, const char *value, size_t length);

/* Removes an xattr. */
void rados_write_op_rmxattr(rados_write_op_t op, const char *name);

/* Creates the object. With `LIBRADOS_CREATE_EXCLUSIVE`, fails the operation with -EEXIST if the object exists. */
void rados_write_op_create(rados_write_op_t op, int exclusive, const char *category);

/* Writes at an offset. */
void rados_write_op_write(rados_write_op_t op, const char *data, size_t length, uint64_t offset);

/* Replaces the object's data. */
void rados_write_op_write_full(rados_write_op_t op, const char *data, size_t length);

/* Fills `length` bytes with a pattern. */
void rados_write_op_writesame(rados_write_op_t op, const char *data, size_t data_length, size_t length,
    uint64_t offset);

/* Appends to the object. */
void rados_write_op_append(rados_write_op_t op, const char *data, size_t length);

/* Removes the object. */
void rados_write_op_remove(rados_write_op_t op);

/* Truncates the object, or extends it with zeros. */
void rados_write_op_truncate(rados_write_op_t op, uint64_t size);

/* Zeroes a range. */
void rados_write_op_zero(rados_write_op_t op, uint64_t offset, uint64_t length);

/* Calls an object class method, and discards its output. */
void rados_write_op_exec(rados_write_op_t op, const char *class_name, const char *method, const char *input,
    size_t length, int *status);

/* Sets omap entries with NUL-terminated keys. */
void rados_write_op_omap_set(rados_write_op_t op, const char *const *keys, const char *const *values,
    const size_t *lengths, size_t count);

/* Sets omap entries whose keys may contain NUL bytes. */
void rados_write_op_omap_set2(rados_write_op_t op, const char *const *keys, const char *const *values,
    const size_t *key_lengths, const size_t *value_lengths, size_t count);

/* Removes omap entries by NUL-terminated keys. */
void rados_write_op_omap_rm_keys(rados_write_op_t op, const char *const *keys, size_t count);

/* Removes omap entries by keys that may contain NUL bytes. */
void rados_write_op_omap_rm_keys2(rados_write_op_t op, const char *const *keys, const size_t *lengths, size_t count);

/* Removes the omap entries from `begin` (inclusive) to `end` (exclusive). */
void rados_write_op_omap_rm_range2(rados_write_op_t op, const char *begin, size_t begin_length, const char *end,
    size_t end_length);

/* Removes all omap entries and the omap header. */
void rados_write_op_omap_clear(rados_write_op_t op);

/* Records the expected size of the object and of its writes. */
void rados_write_op_set_alloc_hint(rados_write_op_t op, uint64_t object_size, uint64_t write_size);

/* Records an allocation hint with `LIBRADOS_ALLOC_HINT_FLAG_*` flags. */
void rados_write_op_set_alloc_hint2(rados_write_op_t op, uint64_t object_size, uint64_t write_size, uint32_t flags);

/* Runs the operation. `modified` is the modification time to record, or NULL for the current time. */
int rados_write_op_operate(rados_write_op_t op, rados_ioctx_t io, const char *object, time_t *modified, int flags);

/* Runs the operation, and records the modification time to the millisecond. */
int rados_write_op_operate2(rados_write_op_t op, rados_ioctx_t io, const char *object, struct timespec *modified,
    int flags);

/* Starts `rados_write_op_operate`. */
int rados_aio_write_op_operate(rados_write_op_t op, rados_ioctx_t io, rados_completion_t completion,
    const char *object, time_t *modified, int flags);

/* Starts `rados_write_op_operate2`. */
int rados_aio_write_op_operate2(rados_write_op_t op, rados_ioctx_t io, rados_completion_t completion,
    const char *object, struct timespec *modified, int flags);

/* ---- Read operations ---- */

/* Creates an empty read operation. All its steps see the same state of the object. A step's `status` argument
 * receives 0 or a negative errno value, and may be NULL. */
rados_read_op_t rados_create_read_op(void);

/* Releases a read operation. A run that is in flight continues. */
void rados_release_read_op(rados_read_op_t op);

/* Sets `LIBRADOS_OP_FLAG_*` flags on the last step. */
void rados_read_op_set_flags(rados_read_op_t op, int flags);

/* Fails the operation with -ENOENT unless the object exists. */
void rados_read_op_assert_exists(rados_read_op_t op);

/* Fails the operation with -ERANGE if the object's version is higher, or with -EOVERFLOW if it is lower. */
void rados_read_op_assert_version(rados_read_op_t op, uint64_t version);

/* Fails the operation like `rados_cmpext` unless a range equals `data`. */
void rados_read_op_cmpext(rados_read_op_t op, const char *data, size_t length, uint64_t offset, int *status);

/* Fails the operation with -ECANCELED unless `value COMPARISON xattr` holds. As the last step, it makes a
 * successful operation return 1. */
void rados_read_op_cmpxattr(rados_read_op_t op, const char *name, uint8_t comparison, const char *value,
    size_t length);

/* Fails the operation with -ECANCELED unless `omap value COMPARISON value` holds. */
void rados_read_op_omap_cmp(rados_read_op_t op, const char *key, uint8_t comparison, const char *value, size_t length,
    int *status);

/* Compares an omap value whose key may contain NUL bytes. */
void rados_read_op_omap_cmp2(rados_read_op_t op, const char *key, uint8_t comparison, const char *value,
    size_t key_length, size_t value_length, int *status);

/* Reads all xattrs. Release the iterator with `rados_getxattrs_end`, even if the operation fails. */
void rados_read_op_getxattrs(rados_read_op_t op, rados_xattrs_iter_t *iterator, int *status);

/* Reads the object's size and modification time. */
void rados_read_op_stat(rados_read_op_t op, uint64_t *size, time_t *modified, int *status);

/* Reads the object's size, and its modification time to the millisecond. */
void rados_read_op_stat2(rados_read_op_t op, uint64_t *size, struct timespec *modified, int *status);

/* Reads up to `length` bytes. */
void rados_read_op_read(rados_read_op_t op, uint64_t offset, size_t length, char *buffer, size_t *used, int *status);

/* Computes checksums like `rados_checksum`. */
void rados_read_op_checksum(rados_read_op_t op, rados_checksum_type_t kind, const char *seed, size_t seed_length,
    uint64_t offset, size_t length, size_t chunk_size, char *result, size_t result_length, int *status);

/* Calls an object class method. Free the output with `rados_buffer_free`. */
void rados_read_op_exec(rados_read_op_t op, const char *class_name, const char *method, const char *input,
    size_t input_length, char **output, size_t *output_length, int *status);

/* Calls an object class method with the caller's buffer. The status is -ERANGE if the output does not fit. */
void rados_read_op_exec_user_buf(rados_read_op_t op, const char *class_name, const char *method, const char *input,
    size_t input_length, char *output, size_t output_length, size_t *used, int *status);

/* Reads up to `count_max` omap entries (at most 1,000) whose keys start with `prefix` and sort after `after`.
 * `more` tells whether entries remain. Release the iterator with `rados_omap_get_end`, even after a failure. */
void rados_read_op_omap_get_vals2(rados_read_op_t op, const char *after, const char *prefix, uint64_t count_max,
    rados_omap_iter_t *iterator, uint8_t *more, int *status);

/* An older form of `rados_read_op_omap_get_vals2`, which does not tell whether entries remain. */
void rados_read_op_omap_get_vals(rados_read_op_t op, const char *after, const char *prefix, uint64_t count_max,
    rados_omap_iter_t *iterator, int *status);

/* Lists up to `count_max` omap keys (at most 1,000) that sort after `after`, without their values. */
void rados_read_op_omap_get_keys2(rados_read_op_t op, const char *after, uint64_t count_max,
    rados_omap_iter_t *iterator, uint8_t *more, int *status);

/* An older form of `rados_read_op_omap_get_keys2`, which does not tell whether keys remain. */
void rados_read_op_omap_get_keys(rados_read_op_t op, const char *after, uint64_t count_max,
    rados_omap_iter_t *iterator, int *status);

/* Reads omap entries by NUL-terminated keys. The status is -E2BIG if the values exceed the size of one reply. */
void rados_read_op_omap_get_vals_by_keys(rados_read_op_t op, const char *const *keys, size_t count,
    rados_omap_iter_t *iterator, int *status);

/* Reads omap entries by keys that may contain NUL bytes. */
void rados_read_op_omap_get_vals_by_keys2(rados_read_op_t op, const char *const *keys, size_t count,
    const size_t *lengths, rados_omap_iter_t *iterator, int *status);

/* Runs the operation. */
int rados_read_op_operate(rados_read_op_t op, rados_ioctx_t io, const char *object, int flags);

/* Starts `rados_read_op_operate`. */
int rados_aio_read_op_operate(rados_read_op_t op, rados_ioctx_t io, rados_completion_t completion, const char *object,
    int flags);

/* ---- Iterators over xattrs and omap entries ---- */

/* Returns the next xattr, or a NULL name after the last. The pointers are valid until `rados_getxattrs_end`. */
int rados_getxattrs_next(rados_xattrs_iter_t iterator, const char **name, const char **value, size_t *length);

/* Releases an xattr iterator. */
void rados_getxattrs_end(rados_xattrs_iter_t iterator);

/* Returns the next omap entry, or a NULL key after the last. The pointers are valid until `rados_omap_get_end`. */
int rados_omap_get_next(rados_omap_iter_t iterator, char **key, char **value, size_t *length);

/* Returns the next omap entry and the length of its key, which may contain NUL bytes. */
int rados_omap_get_next2(rados_omap_iter_t iterator, char **key, char **value, size_t *key_length,
    size_t *value_length);

/* Returns the total number of entries in an omap iterator. */
unsigned int rados_omap_iter_size(rados_omap_iter_t iterator);

/* Releases an omap iterator. */
void rados_omap_get_end(rados_omap_iter_t iterator);

/* ---- Listing ---- */

/* Starts listing the objects of the context's namespace. An object that exists throughout is returned once. */
int rados_nobjects_list_open(rados_ioctx_t io, rados_list_ctx_t *list);

/* Returns the next object, or -ENOENT after the last. `key` is NULL for an object without a locator key. The
 * strings are valid until the next call on this listing. */
int rados_nobjects_list_next(rados_list_ctx_t list, const char **name, const char **key, const char **nspace);

/* Returns the next object and the lengths of its strings, which may contain NUL bytes. */
int rados_nobjects_list_next2(rados_list_ctx_t list, const char **name, const char **key, const char **nspace,
    size_t *name_length, size_t *key_length, size_t *nspace_length);

/* Returns the hash of the listing's current object. */
uint32_t rados_nobjects_list_get_pg_hash_position(rados_list_ctx_t list);

/* Moves the listing before the objects with this hash, and returns the hash. */
uint32_t rados_nobjects_list_seek(rados_list_ctx_t list, uint32_t hash);

/* Returns a new cursor at the listing's current object. Free it with `rados_object_list_cursor_free`. */
int rados_nobjects_list_get_cursor(rados_list_ctx_t list, rados_object_list_cursor *cursor);

/* Moves the listing to a cursor, and returns the hash at that position. */
uint32_t rados_nobjects_list_seek_cursor(rados_list_ctx_t list, rados_object_list_cursor cursor);

/* Releases a listing. */
void rados_nobjects_list_close(rados_list_ctx_t list);

/* Returns a new cursor before the pool's first object. */
rados_object_list_cursor rados_object_list_begin(rados_ioctx_t io);

/* Returns a new cursor after the pool's last object. */
rados_object_list_cursor rados_object_list_end(rados_ioctx_t io);

/* Returns 1 if the cursor is after the pool's last object, and 0 otherwise. */
int rados_object_list_is_end(rados_ioctx_t io, rados_object_list_cursor cursor);

/* Returns -1, 0 or 1 if `left` is before, at or after `right`. */
int rados_object_list_cursor_cmp(rados_ioctx_t io, rados_object_list_cursor left, rados_object_list_cursor right);

/* Frees a cursor. */
void rados_object_list_cursor_free(rados_ioctx_t io, rados_object_list_cursor cursor);

/* Lists up to `capacity` objects between two cursors, and returns their number. Moves the existing cursor `*next`
 * to where the listing continues. Filters are not supported. */
int rados_object_list(rados_ioctx_t io, rados_object_list_cursor begin, rados_object_list_cursor end, size_t capacity,
    const char *filter, size_t filter_length, rados_object_list_item *items, rados_object_list_cursor *next);

/* Frees the strings of the items that `rados_object_list` returned. */
void rados_object_list_free(size_t count, rados_object_list_item *items);

/* Moves two existing cursors to the bounds of slice `index` of `count` equal slices of a range. */
void rados_object_list_slice(rados_ioctx_t io, rados_object_list_cursor begin, rados_object_list_cursor end,
    size_t index, size_t count, rados_object_list_cursor *slice_begin, rados_object_list_cursor *slice_end);

/* ---- Snapshots ---- */

/* Creates a named snapshot of the whole pool. */
int rados_ioctx_snap_create(rados_ioctx_t io, const char *name);

/* Removes a named snapshot. */
int rados_ioctx_snap_remove(rados_ioctx_t io, const char *name);

/* Rolls an object back to a named snapshot. */
int rados_ioctx_snap_rollback(rados_ioctx_t io, const char *object, const char *name);

/* An older name of `rados_ioctx_snap_rollback`. */
int rados_rollback(rados_ioctx_t io, const char *object, const char *name);

/* Copies the IDs of the named snapshots, and returns their number. Returns -ERANGE if they do not fit. */
int rados_ioctx_snap_list(rados_ioctx_t io, rados_snap_t *ids, int capacity);

/* Returns the ID of a named snapshot. */
int rados_ioctx_snap_lookup(rados_ioctx_t io, const char *name, rados_snap_t *id);

/* Copies the name of a snapshot. Returns -ERANGE if it does not fit. */
int rados_ioctx_snap_get_name(rados_ioctx_t io, rados_snap_t id, char *name, int length);

/* Gets the time of a named snapshot's creation. Returns -ENODATA if the monitors did not record it then. */
int rados_ioctx_snap_get_stamp(rados_ioctx_t io, rados_snap_t id, time_t *time);

/* Makes the context read from a snapshot and refuse writes with -EROFS. `LIBRADOS_SNAP_HEAD` or 0 reverts that. */
void rados_ioctx_snap_set_read(rados_ioctx_t io, rados_snap_t id);

/* Allocates the ID of a self-managed snapshot. */
int rados_ioctx_selfmanaged_snap_create(rados_ioctx_t io, rados_snap_t *id);

/* Starts `rados_ioctx_selfmanaged_snap_create`. */
void rados_aio_ioctx_selfmanaged_snap_create(rados_ioctx_t io, rados_snap_t *id, rados_completion_t completion);

/* Removes a self-managed snapshot. */
int rados_ioctx_selfmanaged_snap_remove(rados_ioctx_t io, rados_snap_t id);

/* Starts `rados_ioctx_selfmanaged_snap_remove`. */
void rados_aio_ioctx_selfmanaged_snap_remove(rados_ioctx_t io, rados_snap_t id, rados_completion_t completion);

/* Rolls an object back to a self-managed snapshot. */
int rados_ioctx_selfmanaged_snap_rollback(rados_ioctx_t io, const char *object, rados_snap_t id);

/* Sets the self-managed snapshots that the context's writes preserve, newest first. `newest` is the highest ID
 * that was ever in the list. */
int rados_ioctx_selfmanaged_snap_set_write_ctx(rados_ioctx_t io, rados_snap_t newest, rados_snap_t *ids, int count);

/* ---- Locks ---- */

/* Takes an exclusive lock for `duration`, or until it is released if that is NULL. Returns -EBUSY if the lock has
 * another holder, and -EEXIST if this client holds it with this cookie and `flags` does not ask for a renewal. */
int rados_lock_exclusive(rados_ioctx_t io, const char *object, const char *name, const char *cookie,
    const char *description, struct timeval *duration, uint8_t flags);

/* Takes a lock that is shared with the holders that use the same tag. */
int rados_lock_shared(rados_ioctx_t io, const char *object, const char *name, const char *cookie, const char *tag,
    const char *description, struct timeval *duration, uint8_t flags);

/* Releases a lock. Returns -ENOENT unless this client holds it with this cookie. */
int rados_unlock(rados_ioctx_t io, const char *object, const char *name, const char *cookie);

/* Starts `rados_unlock`. */
int rados_aio_unlock(rados_ioctx_t io, const char *object, const char *name, const char *cookie,
    rados_completion_t completion);

/* Releases the lock of another client, which is named `client.ID`. */
int rados_break_lock(rados_ioctx_t io, const char *object, const char *name, const char *client, const char *cookie);

/* Lists the holders of a lock as NUL-terminated strings, and returns their number. Each length is the buffer's
 * size on entry and the result's size on return. Returns -ERANGE if a buffer is too small. */
ssize_t rados_list_lockers(rados_ioctx_t io, const char *object, const char *name, int *exclusive, char *tag,
    size_t *tag_length, char *clients, size_t *clients_length, char *cookies, size_t *cookies_length, char *addresses,
    size_t *addresses_length);

/* ---- Watches and notifications ---- */

/* Watches an existing object. `callback` must acknowledge each notification with `rados_notify_ack`. If the watch
 * is lost, `error_callback` runs once; the program then ends the watch and registers a new one. `timeout` is the
 * number of seconds that the watch survives without contact, from 1 to 3600, or 0 for 30. */
int rados_watch3(rados_ioctx_t io, const char *object, uint64_t *cookie, rados_watchcb2_t callback,
    rados_watcherrcb_t error_callback, uint32_t timeout, void *argument);

/* Calls `rados_watch3` with the default timeout. */
int rados_watch2(rados_ioctx_t io, const char *object, uint64_t *cookie, rados_watchcb2_t callback,
    rados_watcherrcb_t error_callback, void *argument);

/* An older form of watch, which acknowledges by itself and does not report its loss. */
int rados_watch(rados_ioctx_t io, const char *object, uint64_t version, uint64_t *cookie, rados_watchcb_t callback,
    void *argument);

/* Starts `rados_watch2`. The cookie is set before the function returns. */
int rados_aio_watch(rados_ioctx_t io, const char *object, rados_completion_t completion, uint64_t *cookie,
    rados_watchcb2_t callback, rados_watcherrcb_t error_callback, void *argument);

/* Starts `rados_watch3`. The cookie is set before the function returns. */
int rados_aio_watch2(rados_ioctx_t io, const char *object, rados_completion_t completion, uint64_t *cookie,
    rados_watchcb2_t callback, rados_watcherrcb_t error_callback, uint32_t timeout, void *argument);

/* Returns 1 plus the milliseconds since the OSD last confirmed the watch, or the error that ended the watch. */
int rados_watch_check(rados_ioctx_t io, uint64_t cookie);

/* Ends a watch. A callback that has already started may still be running; `rados_watch_flush` waits for it. */
int rados_unwatch2(rados_ioctx_t io, uint64_t cookie);

/* An older form of `rados_unwatch2`. */
int rados_unwatch(rados_ioctx_t io, const char *object, uint64_t cookie);

/* Starts `rados_unwatch2`. */
int rados_aio_unwatch(rados_ioctx_t io, uint64_t cookie, rados_completion_t completion);

/* Waits for the callbacks that are queued or running. In a callback, it returns immediately. */
int rados_watch_flush(rados_t cluster);

/* Completes `completion` when the callbacks that are queued or running have returned. */
int rados_aio_watch_flush(rados_t cluster, rados_completion_t completion);

/* Notifies an object's watchers and waits for their acknowledgments. Returns -ETIMEDOUT if any is missing after
 * `timeout_ms`; 0 means `client_notify_timeout`. In both cases, `reply` is set to a buffer for
 * `rados_decode_notify_response`. Free it with `rados_buffer_free`. */
int rados_notify2(rados_ioctx_t io, const char *object, const char *data, int length, uint64_t timeout_ms,
    char **reply, size_t *reply_length);

/* An older form of `rados_notify2`, which discards the replies. */
int rados_notify(rados_ioctx_t io, const char *object, uint64_t version, const char *data, int length);

/* Starts `rados_notify2`. */
int rados_aio_notify(rados_ioctx_t io, const char *object, rados_completion_t completion, const char *data,
    int length, uint64_t timeout_ms, char **reply, size_t *reply_length);

/* Submits the acknowledgment of a notification, with a reply of at most 4 KiB, and returns without waiting. */
int rados_notify_ack(rados_ioctx_t io, const char *object, uint64_t notify_id, uint64_t cookie, const char *data,
    int length);

/* Decodes the reply of `rados_notify2` into two arrays. Free them with `rados_free_notify_response`. */
int rados_decode_notify_response(char *reply, size_t reply_length, struct notify_ack_t **acks, size_t *ack_count,
    struct notify_timeout_t **timeouts, size_t *timeout_count);

/* Frees the arrays from `rados_decode_notify_response`. */
void rados_free_notify_response(struct notify_ack_t *acks, size_t ack_count, struct notify_timeout_t *timeouts);

/* ---- Commands ---- */

/* Runs a monitor command. The `count` strings of `command` together form one JSON object with a `prefix`, the
 * arguments and an optional `format`. Free `output` and `status` with `rados_buffer_free`, also after a failure. */
int rados_mon_command(rados_t cluster, const char **command, size_t count, const char *input, size_t input_length,
    char **output, size_t *output_length, char **status, size_t *status_length);

/* Calls `rados_mon_command`: the monitors also serve the commands that Ceph's manager serves. */
int rados_mgr_command(rados_t cluster, const char **command, size_t count, const char *input, size_t input_length,
    char **output, size_t *output_length, char **status, size_t *status_length);

/* Runs `query`, `scrub`, `deep_scrub` or `mark_unfound_lost` on the primary of a PG. */
int rados_pg_command(rados_t cluster, const char *pg, const char **command, size_t count, const char *input,
    size_t input_length, char **output, size_t *output_length, char **status, size_t *status_length);

/* Runs an admin socket command on the monitor with this name or rank. A manager must be active. */
int rados_mon_command_target(rados_t cluster, const char *name, const char **command, size_t count, const char *input,
    size_t input_length, char **output, size_t *output_length, char **status, size_t *status_length);

/* Returns the status of the monitor `name` and the cluster's health as JSON, also before `rados_connect`. This
 * needs a quorum and an active manager. Free `output` with `rados_buffer_free`. */
int rados_ping_monitor(rados_t cluster, const char *name, char **output, size_t *length);

/* Runs an admin socket command on the manager `name`. A manager must be active. */
int rados_mgr_command_target(rados_t cluster, const char *name, const char **command, size_t count, const char *input,
    size_t input_length, char **output, size_t *output_length, char **status, size_t *status_length);

/* Runs an admin socket command on an OSD. A manager must be active. */
int rados_osd_command(rados_t cluster, int osd, const char **command, size_t count, const char *input,
    size_t input_length, char **output, size_t *output_length, char **status, size_t *status_length);

/* ---- The cluster log ---- */

/* Passes new cluster log entries of at least `level` (`info`, `warn` or `error`) to `callback`, and replaces an
 * earlier subscription. A NULL callback unsubscribes. Both wait for a callback that is running. */
int rados_monitor_log(rados_t cluster, const char *level, rados_log_callback_t callback, void *argument);

/* Subscribes like `rados_monitor_log`, with a callback that also receives the channel. */
int rados_monitor_log2(rados_t cluster, const char *level, rados_log_callback2_t callback, void *argument);

/* ---- The service map ---- */

/* Lists the program in the service map while it is connected. `metadata` is up to 8 KiB of NUL-terminated keys and
 * values, and ends with an empty key. Returns -EEXIST if the handle is registered already. */
int rados_service_register(rados_t cluster, const char *service, const char *daemon, const char *metadata);

/* Replaces the status of a registered program. `status` has the form of the metadata. */
int rados_service_update_status(rados_t cluster, const char *status);

/* ---- Unsupported features ---- */

/* Not supported: returns -EOPNOTSUPP. */
int rados_ioctx_pool_set_auid(rados_ioctx_t io, uint64_t auid);

/* Not supported: returns -EOPNOTSUPP. */
int rados_ioctx_pool_get_auid(rados_ioctx_t io, uint64_t *auid);

/* Not supported: returns -EOPNOTSUPP. */
int rados_cache_pin(rados_ioctx_t io, const char *object);

/* Not supported: returns -EOPNOTSUPP. */
int rados_cache_unpin(rados_ioctx_t io, const char *object);

/* Not supported: returns -EOPNOTSUPP. */
int rados_objects_list_open(rados_ioctx_t io, rados_list_ctx_t *list);

/* Not supported: returns -EOPNOTSUPP. */
int rados_objects_list_next(rados_list_ctx_t list, const char **name, const char **key);

/* Does nothing, because `rados_objects_list_open` never returns a listing. */
void rados_objects_list_close(rados_list_ctx_t list);

/* Returns 0, because `rados_objects_list_open` never returns a listing. */
uint32_t rados_objects_list_get_pg_hash_position(rados_list_ctx_t list);

/* Returns 0, because `rados_objects_list_open` never returns a listing. */
uint32_t rados_objects_list_seek(rados_list_ctx_t list, uint32_t hash);

/* END GENERATED FUNCTIONS */

#ifdef __cplusplus
}
#endif

#endif
