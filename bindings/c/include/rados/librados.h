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
/* END GENERATED FUNCTIONS */

#ifdef __cplusplus
}
#endif

#endif
