/*
 * The librbd C API, as implemented by ika. It is binary-compatible with Ceph's librbd.so.1.
 *
 * Unless its comment says otherwise, a function returns 0 on success and a negative errno value on failure. A function
 * that copies a string also copies its NUL byte, and returns -ERANGE if the buffer is too small. All functions are
 * thread-safe. Functions for features that ika lacks are not declared here. The manual is docs/using/librbd.md.
 */
#ifndef IKA_LIBRBD_H
#define IKA_LIBRBD_H

#include <stdbool.h>
#include <sys/uio.h>

#include "../rados/librados.h"

#ifdef __cplusplus
extern "C" {
#endif

#define LIBRBD_VER_MAJOR 1
#define LIBRBD_VER_MINOR 16
#define LIBRBD_VER_EXTRA 0
#define LIBRBD_VERSION(major, minor, extra) ((major) * 65536 + (minor) * 256 + (extra))
#define LIBRBD_VERSION_CODE LIBRBD_VERSION(LIBRBD_VER_MAJOR, LIBRBD_VER_MINOR, LIBRBD_VER_EXTRA)
#define LIBRBD_SUPPORTS_AIO_FLUSH 1
#define LIBRBD_SUPPORTS_AIO_OPEN 1
#define LIBRBD_SUPPORTS_COMPARE_AND_WRITE 1
#define LIBRBD_SUPPORTS_INVALIDATE 1
#define LIBRBD_SUPPORTS_IOVEC 1
#define LIBRBD_SUPPORTS_LOCKING 1
#define LIBRBD_SUPPORTS_WRITESAME 1
#define LIBRBD_SUPPORTS_WRITE_ZEROES 1

/* Every image has the features in RBD_FEATURES_DEFAULT. No image has journaling. */
#define RBD_FEATURE_LAYERING 0x01ull
#define RBD_FEATURE_STRIPINGV2 0x02ull
#define RBD_FEATURE_EXCLUSIVE_LOCK 0x04ull
#define RBD_FEATURE_OBJECT_MAP 0x08ull
#define RBD_FEATURE_FAST_DIFF 0x10ull
#define RBD_FEATURE_DEEP_FLATTEN 0x20ull
#define RBD_FEATURE_JOURNALING 0x40ull
#define RBD_FEATURE_DATA_POOL 0x80ull
#define RBD_FEATURES_DEFAULT 0x3dull

/* From rbd_get_op_features. */
#define RBD_OPERATION_FEATURE_CLONE_PARENT 1ull
#define RBD_OPERATION_FEATURE_CLONE_CHILD 2ull
#define RBD_OPERATION_FEATURE_GROUP 4ull
#define RBD_OPERATION_FEATURE_SNAP_TRASH 8ull

/* rbd_get_flags never sets these. */
#define RBD_FLAG_OBJECT_MAP_INVALID 1
#define RBD_FLAG_FAST_DIFF_INVALID 2

/* For rbd_snap_create2, rbd_snap_remove2, rbd_diff_iterate3, rbd_write_zeroes and rbd_set_image_notification. */
#define RBD_SNAP_CREATE_SKIP_QUIESCE 1
#define RBD_SNAP_CREATE_IGNORE_QUIESCE_ERROR 2
#define RBD_SNAP_REMOVE_UNPROTECT 1
#define RBD_SNAP_REMOVE_FLATTEN 2
#define RBD_SNAP_REMOVE_FORCE 3
#define RBD_DIFF_ITERATE_FLAG_INCLUDE_PARENT 1u
#define RBD_DIFF_ITERATE_FLAG_WHOLE_OBJECT 2u
#define RBD_WRITE_ZEROES_FLAG_THICK_PROVISION 1
#define EVENT_TYPE_PIPE 1
#define EVENT_TYPE_EVENTFD 2

#define RBD_MAX_BLOCK_NAME_SIZE 24
#define RBD_MAX_IMAGE_NAME_SIZE 96

/* The two pools are strings, and the other options are numbers. */
enum {
    RBD_IMAGE_OPTION_FORMAT,
    RBD_IMAGE_OPTION_FEATURES,
    RBD_IMAGE_OPTION_ORDER,
    RBD_IMAGE_OPTION_STRIPE_UNIT,
    RBD_IMAGE_OPTION_STRIPE_COUNT,
    RBD_IMAGE_OPTION_JOURNAL_ORDER,
    RBD_IMAGE_OPTION_JOURNAL_SPLAY_WIDTH,
    RBD_IMAGE_OPTION_JOURNAL_POOL,
    RBD_IMAGE_OPTION_FEATURES_SET,
    RBD_IMAGE_OPTION_FEATURES_CLEAR,
    RBD_IMAGE_OPTION_DATA_POOL,
    RBD_IMAGE_OPTION_FLATTEN,
    RBD_IMAGE_OPTION_CLONE_FORMAT,
    RBD_IMAGE_OPTION_MIRROR_IMAGE_MODE
};

typedef enum {
    RBD_POOL_STAT_OPTION_IMAGES,
    RBD_POOL_STAT_OPTION_IMAGE_PROVISIONED_BYTES,
    RBD_POOL_STAT_OPTION_IMAGE_MAX_PROVISIONED_BYTES,
    RBD_POOL_STAT_OPTION_IMAGE_SNAPSHOTS,
    RBD_POOL_STAT_OPTION_TRASH_IMAGES,
    RBD_POOL_STAT_OPTION_TRASH_PROVISIONED_BYTES,
    RBD_POOL_STAT_OPTION_TRASH_MAX_PROVISIONED_BYTES,
    RBD_POOL_STAT_OPTION_TRASH_SNAPSHOTS
} rbd_pool_stat_option_t;

typedef enum { RBD_LOCK_MODE_EXCLUSIVE, RBD_LOCK_MODE_SHARED } rbd_lock_mode_t;
typedef enum {
    RBD_SNAP_NAMESPACE_TYPE_USER,
    RBD_SNAP_NAMESPACE_TYPE_GROUP,
    RBD_SNAP_NAMESPACE_TYPE_TRASH
} rbd_snap_namespace_type_t;
typedef enum { RBD_TRASH_IMAGE_SOURCE_USER } rbd_trash_image_source_t;

typedef void *rbd_image_t;
typedef void *rbd_completion_t;
typedef void *rbd_image_options_t;
typedef void *rbd_pool_stats_t;

typedef void (*rbd_callback_t)(rbd_completion_t completion, void *argument);
typedef void (*rbd_update_callback_t)(void *argument);
typedef int (*librbd_progress_fn_t)(uint64_t done, uint64_t total, void *argument);
typedef int (*rbd_read_callback_t)(uint64_t offset, size_t length, const char *data, void *argument);
typedef int (*rbd_diff_callback_t)(uint64_t offset, size_t length, int exists, void *argument);

/* The parent fields are always -1 and empty; use rbd_get_parent. */
typedef struct {
    uint64_t size, obj_size, num_objs;
    int order;
    char block_name_prefix[RBD_MAX_BLOCK_NAME_SIZE];
    int64_t parent_pool;
    char parent_name[RBD_MAX_IMAGE_NAME_SIZE];
} rbd_image_info_t;

typedef struct {
    char *id, *name;
} rbd_image_spec_t;

typedef struct {
    int64_t pool_id;
    char *pool_name, *pool_namespace, *image_id, *image_name;
    bool trash;
} rbd_linked_image_spec_t;

typedef struct {
    const char *pool_name, *image_name, *image_id;
    bool trash;
} rbd_child_info_t;

typedef struct {
    uint64_t id, size;
    const char *name;
} rbd_snap_info_t;

typedef struct {
    uint64_t id;
    rbd_snap_namespace_type_t namespace_type;
    char *name;
} rbd_snap_spec_t;

typedef struct {
    char *id, *name;
    rbd_trash_image_source_t source;
    time_t deletion_time, deferment_end_time;
} rbd_trash_image_info_t;

typedef struct {
    char *name;
    int64_t pool;
} rbd_group_info_t;

typedef enum { RBD_GROUP_IMAGE_STATE_ATTACHED, RBD_GROUP_IMAGE_STATE_INCOMPLETE } rbd_group_image_state_t;

typedef struct {
    char *name;
    int64_t pool;
    rbd_group_image_state_t state;
} rbd_group_image_info_t;

typedef enum { RBD_GROUP_SNAP_STATE_INCOMPLETE, RBD_GROUP_SNAP_STATE_COMPLETE } rbd_group_snap_state_t;

typedef struct {
    char *name;
    rbd_group_snap_state_t state;
} rbd_group_snap_info_t;

typedef enum { RBD_CONFIG_SOURCE_CONFIG, RBD_CONFIG_SOURCE_POOL, RBD_CONFIG_SOURCE_IMAGE } rbd_config_source_t;

typedef struct {
    char *name;
    char *value;
    rbd_config_source_t source;
} rbd_config_option_t;

typedef struct {
    char *addr;
    int64_t id;
    uint64_t cookie;
} rbd_image_watcher_t;

typedef struct {
    int64_t group_pool;
    char *group_name, *group_snap_name;
} rbd_snap_group_namespace_t;

typedef struct {
    rbd_snap_namespace_type_t original_namespace_type;
    char *original_name;
} rbd_snap_trash_namespace_t;

typedef enum {
    RBD_IMAGE_MIGRATION_STATE_UNKNOWN = -1,
    RBD_IMAGE_MIGRATION_STATE_ERROR,
    RBD_IMAGE_MIGRATION_STATE_PREPARING,
    RBD_IMAGE_MIGRATION_STATE_PREPARED,
    RBD_IMAGE_MIGRATION_STATE_EXECUTING,
    RBD_IMAGE_MIGRATION_STATE_EXECUTED,
    RBD_IMAGE_MIGRATION_STATE_ABORTING
} rbd_image_migration_state_t;

typedef struct {
    int64_t source_pool_id;
    char *source_pool_namespace, *source_image_name, *source_image_id;
    int64_t dest_pool_id;
    char *dest_pool_namespace, *dest_image_name, *dest_image_id;
    rbd_image_migration_state_t state;
    char *state_description;
} rbd_image_migration_status_t;

/* BEGIN GENERATED FUNCTIONS */

/* ---- Pools and namespaces ---- */

/* Tags the pool for images. Without `force`, returns -EPERM if the pool has another application. */
int rbd_pool_init(rados_ioctx_t io, bool force);

/* Creates a namespace for images. */
int rbd_namespace_create(rados_ioctx_t io, const char *name);

/* Removes a namespace. Returns -EBUSY while it has images. */
int rbd_namespace_remove(rados_ioctx_t io, const char *name);

/* Lists the namespaces in the form of `rbd_list`. */
int rbd_namespace_list(rados_ioctx_t io, char *names, size_t *size);

/* Reports whether a namespace exists. */
int rbd_namespace_exists(rados_ioctx_t io, const char *name, bool *exists);

/* Creates an empty request for statistics. */
void rbd_pool_stats_create(rbd_pool_stats_t *stats);

/* Releases the request. */
void rbd_pool_stats_destroy(rbd_pool_stats_t stats);

/* Makes `rbd_pool_stats_get` store one `RBD_POOL_STAT_OPTION_*` in `value`. */
int rbd_pool_stats_option_add_uint64(rbd_pool_stats_t stats, int option, uint64_t *value);

/* Computes the requested statistics. The call opens every image of the namespace. */
int rbd_pool_stats_get(rados_ioctx_t io, rbd_pool_stats_t stats);

/* ---- Options and features ---- */

/* Creates an empty set of options. */
void rbd_image_options_create(rbd_image_options_t *options);

/* Releases the options. */
void rbd_image_options_destroy(rbd_image_options_t options);

/* Sets an option whose value is a pool name. */
int rbd_image_options_set_string(rbd_image_options_t options, int option, const char *value);

/* Sets an option whose value is a number. */
int rbd_image_options_set_uint64(rbd_image_options_t options, int option, uint64_t value);

/* Copies a pool name. Returns -ENOENT if the option is not set, and -E2BIG if the buffer is too small. */
int rbd_image_options_get_string(rbd_image_options_t options, int option, char *value, size_t size);

/* Gets a number. Returns -ENOENT if the option is not set. */
int rbd_image_options_get_uint64(rbd_image_options_t options, int option, uint64_t *value);

/* Reports whether an option is set. */
int rbd_image_options_is_set(rbd_image_options_t options, int option, bool *is_set);

/* Removes an option. Returns -ENOENT if it is not set. */
int rbd_image_options_unset(rbd_image_options_t options, int option);

/* Removes all options. */
void rbd_image_options_clear(rbd_image_options_t options);

/* Returns 1 if no option is set, and 0 otherwise. */
int rbd_image_options_is_empty(rbd_image_options_t options);

/* Stores the names of feature flags, sorted and separated by commas. */
int rbd_features_to_string(uint64_t features, char *names, size_t *size);

/* Parses feature flags: a decimal number, or names separated by commas. */
int rbd_features_from_string(const char *names, uint64_t *features);

/* ---- Images ---- */

/* Returns the version of Ceph's API that the library implements. */
void rbd_version(int *major, int *minor, int *extra);

/* Stores the image names as NUL-terminated strings, and returns their total size. If the buffer's `size` is too
 * small, sets it to what is needed and returns -ERANGE. */
int rbd_list(rados_ioctx_t io, char *names, size_t *size);

/* Lists the images. As for every array, `count` is the capacity on entry and the number of results on return, and
 * the call returns -ERANGE if the array is too small. */
int rbd_list2(rados_ioctx_t io, rbd_image_spec_t *images, size_t *count);

/* Frees the strings of one result of `rbd_list2`. */
void rbd_image_spec_cleanup(rbd_image_spec_t *image);

/* Frees the strings of the results of `rbd_list2`. */
void rbd_image_spec_list_cleanup(rbd_image_spec_t *images, size_t count);

/* Creates an image with objects of 2^`order` bytes. An order of 0 is replaced by the default, 22. An order outside
 * 12 to 25 returns -EDOM. */
int rbd_create(rados_ioctx_t io, const char *name, uint64_t size, int *order);

/* `rbd_create` with features. Without `RBD_FEATURE_EXCLUSIVE_LOCK`, the image is shared. */
int rbd_create2(rados_ioctx_t io, const char *name, uint64_t size, uint64_t features, int *order);

/* `rbd_create2` with a stripe unit, which must be 0 or the object size, and a stripe count of 0 or 1. */
int rbd_create3(rados_ioctx_t io, const char *name, uint64_t size, uint64_t features, int *order,
    uint64_t stripe_unit, uint64_t stripe_count);

/* Creates an image with options. */
int rbd_create4(rados_ioctx_t io, const char *name, uint64_t size, rbd_image_options_t options);

/* Clones a snapshot, which need not be protected. An order of 0 is replaced by the parent's. */
int rbd_clone(rados_ioctx_t parent_io, const char *parent, const char *snapshot, rados_ioctx_t io, const char *name,
    uint64_t features, int *order);

/* `rbd_clone` with the striping arguments of `rbd_create3`. */
int rbd_clone2(rados_ioctx_t parent_io, const char *parent, const char *snapshot, rados_ioctx_t io, const char *name,
    uint64_t features, int *order, uint64_t stripe_unit, int stripe_count);

/* Clones a snapshot with options. */
int rbd_clone3(rados_ioctx_t parent_io, const char *parent, const char *snapshot, rados_ioctx_t io, const char *name,
    rbd_image_options_t options);

/* Removes an image. Returns -ENOTEMPTY if it has snapshots, and -EBUSY while it is open. */
int rbd_remove(rados_ioctx_t io, const char *name);

/* `rbd_remove` with progress. Like every progress callback, `callback` runs on the calling thread, and a negative
 * result stops the operation and is returned. Repeating the call finishes the operation. */
int rbd_remove_with_progress(rados_ioctx_t io, const char *name, librbd_progress_fn_t callback, void *argument);

/* Renames an image. */
int rbd_rename(rados_ioctx_t io, const char *from, const char *to);

/* ---- The trash ---- */

/* Moves an image to the trash, where it is protected from removal for `delay` seconds. */
int rbd_trash_move(rados_ioctx_t io, const char *name, uint64_t delay);

/* Describes an image in the trash. */
int rbd_trash_get(rados_ioctx_t io, const char *id, rbd_trash_image_info_t *info);

/* Frees the strings of the result of `rbd_trash_get`. */
void rbd_trash_get_cleanup(rbd_trash_image_info_t *info);

/* Lists the trash, and returns the number of images. */
int rbd_trash_list(rados_ioctx_t io, rbd_trash_image_info_t *entries, size_t *count);

/* Frees the strings of the results of `rbd_trash_list`. */
void rbd_trash_list_cleanup(rbd_trash_image_info_t *entries, size_t count);

/* Removes the images whose protection ended by `expired_before`, or by now if that is 0. A `threshold` other than
 * -1 returns -EOPNOTSUPP. */
int rbd_trash_purge(rados_ioctx_t io, time_t expired_before, float threshold);

/* `rbd_trash_purge` with progress. */
int rbd_trash_purge_with_progress(rados_ioctx_t io, time_t expired_before, float threshold,
    librbd_progress_fn_t callback, void *argument);

/* Removes an image from the trash. Without `force`, returns -EPERM while the image is protected. */
int rbd_trash_remove(rados_ioctx_t io, const char *id, bool force);

/* `rbd_trash_remove` with progress. */
int rbd_trash_remove_with_progress(rados_ioctx_t io, const char *id, bool force, librbd_progress_fn_t callback,
    void *argument);

/* Restores an image under `name`, or under its last name if that is NULL or empty. */
int rbd_trash_restore(rados_ioctx_t io, const char *id, const char *name);

/* ---- Opening and closing ---- */

/* Opens an image, and selects `snapshot` unless that is NULL. Each handle is a client of its own. */
int rbd_open(rados_ioctx_t io, const char *name, rbd_image_t *image, const char *snapshot);

/* Opens an image by its ID. The image may be in the trash. */
int rbd_open_by_id(rados_ioctx_t io, const char *id, rbd_image_t *image, const char *snapshot);

/* Opens an image so that every change returns -EROFS. */
int rbd_open_read_only(rados_ioctx_t io, const char *name, rbd_image_t *image, const char *snapshot);

/* Opens an image by its ID so that every change returns -EROFS. */
int rbd_open_by_id_read_only(rados_ioctx_t io, const char *id, rbd_image_t *image, const char *snapshot);

/* Starts `rbd_open`. `image` is set when the call completes successfully. */
int rbd_aio_open(rados_ioctx_t io, const char *name, rbd_image_t *image, const char *snapshot,
    rbd_completion_t completion);

/* Starts `rbd_open_by_id`. */
int rbd_aio_open_by_id(rados_ioctx_t io, const char *id, rbd_image_t *image, const char *snapshot,
    rbd_completion_t completion);

/* Starts `rbd_open_read_only`. */
int rbd_aio_open_read_only(rados_ioctx_t io, const char *name, rbd_image_t *image, const char *snapshot,
    rbd_completion_t completion);

/* Starts `rbd_open_by_id_read_only`. */
int rbd_aio_open_by_id_read_only(rados_ioctx_t io, const char *id, rbd_image_t *image, const char *snapshot,
    rbd_completion_t completion);

/* Waits for the requests in flight and their callbacks, and releases the lock. The handle is released even if the
 * call fails. */
int rbd_close(rbd_image_t image);

/* Starts `rbd_close`. The callbacks of earlier requests may use the handle until the call is complete. If the call
 * cannot start because `completion` is NULL or in use, the handle stays valid. */
int rbd_aio_close(rbd_image_t image, rbd_completion_t completion);

/* Calls `callback` on the callback thread after any client changes the size, snapshots, lock or metadata. */
int rbd_update_watch(rbd_image_t image, uint64_t *handle, rbd_update_callback_t callback, void *argument);

/* Removes an update watch, and waits for a callback that is running. */
int rbd_update_unwatch(rbd_image_t image, uint64_t handle);

/* ---- Properties ---- */

/* Describes the selected image or snapshot. The prefix is cut off to fit; `rbd_get_block_name_prefix` has all of it. */
int rbd_stat(rbd_image_t image, rbd_image_info_t *stat, size_t size);

/* Gets the size of the selected image or snapshot, without a request to the cluster. */
int rbd_get_size(rbd_image_t image, uint64_t *size);

/* Grows or shrinks the image. */
int rbd_resize(rbd_image_t image, uint64_t size);

/* `rbd_resize` with progress. Without `allow_shrink`, a smaller size returns -EINVAL. */
int rbd_resize2(rbd_image_t image, uint64_t size, bool allow_shrink, librbd_progress_fn_t callback, void *argument);

/* `rbd_resize` with progress. */
int rbd_resize_with_progress(rbd_image_t image, uint64_t size, librbd_progress_fn_t callback, void *argument);

/* Frees aligned runs of `sparse_size` zeroes: a power of two from 4096 to the object size. */
int rbd_sparsify(rbd_image_t image, size_t sparse_size);

/* `rbd_sparsify` with progress. */
int rbd_sparsify_with_progress(rbd_image_t image, size_t sparse_size, librbd_progress_fn_t callback, void *argument);

/* Sets `old` to 0. */
int rbd_get_old_format(rbd_image_t image, uint8_t *old);

/* Gets the `RBD_FEATURE_*` flags, without a request to the cluster. */
int rbd_get_features(rbd_image_t image, uint64_t *features);

/* Enables or disables features. Without `RBD_FEATURE_EXCLUSIVE_LOCK`, several clients write at once. */
int rbd_update_features(rbd_image_t image, uint64_t features, uint8_t enabled);

/* Sets `flags` to 0: an object map never becomes invalid. */
int rbd_get_flags(rbd_image_t image, uint64_t *flags);

/* Gets the object size. */
int rbd_get_stripe_unit(rbd_image_t image, uint64_t *unit);

/* Sets `count` to 1. */
int rbd_get_stripe_count(rbd_image_t image, uint64_t *count);

/* Gets the time of the image's creation. */
int rbd_get_create_timestamp(rbd_image_t image, struct timespec *time);

/* Gets the time at which a client last took the lock in order to change the image. */
int rbd_get_modify_timestamp(rbd_image_t image, struct timespec *time);

/* Copies the name under which the image was opened. `size` is the buffer's size on entry, and the name's size with
 * its NUL byte on return. */
int rbd_get_name(rbd_image_t image, char *name, size_t *size);

/* Copies the image's ID. */
int rbd_get_id(rbd_image_t image, char *id, size_t size);

/* Copies the prefix of the names of the data objects. */
int rbd_get_block_name_prefix(rbd_image_t image, char *prefix, size_t size);

/* Returns the ID of the pool that holds the data objects. */
int64_t rbd_get_data_pool_id(rbd_image_t image);

/* Gets the image's group. If it has none, the name is empty and the pool is -1. */
int rbd_get_group(rbd_image_t image, rbd_group_info_t *group, size_t size);

/* Frees the string of the result of `rbd_get_group`. */
int rbd_group_info_cleanup(rbd_group_info_t *group, size_t size);

/* ---- Blocking I/O ---- */

/* Reads up to 1 GiB, and returns the number of bytes. Like every request, the read is cut off at the end of the
 * image, and returns -EINVAL if it begins there or later. */
ssize_t rbd_read(rbd_image_t image, uint64_t offset, size_t length, char *buffer);

/* `rbd_read` with hints, which are ignored. */
ssize_t rbd_read2(rbd_image_t image, uint64_t offset, size_t length, char *buffer, int hints);

/* Writes up to 1 GiB, and returns the number of bytes. Without `rbd_cache`, the data is then durable. */
ssize_t rbd_write(rbd_image_t image, uint64_t offset, size_t length, const char *data);

/* `rbd_write` with hints. `LIBRADOS_OP_FLAG_FADVISE_FUA` bypasses the cache, and the others are ignored. */
ssize_t rbd_write2(rbd_image_t image, uint64_t offset, size_t length, const char *data, int hints);

/* Frees up to INT_MAX bytes, which then read as zeroes, and returns their number. */
int rbd_discard(rbd_image_t image, uint64_t offset, uint64_t length);

/* Fills a range with a pattern whose length divides the range's, and returns the number of bytes. */
ssize_t rbd_writesame(rbd_image_t image, uint64_t offset, size_t length, const char *pattern, size_t pattern_length,
    int hints);

/* Zeroes a range, and returns the number of bytes. The range is freed unless `flags` asks for thick provisioning. */
ssize_t rbd_write_zeroes(rbd_image_t image, uint64_t offset, size_t length, int flags, int hints);

/* Atomically writes `data` if the range holds `expected`, and returns the number of bytes. Otherwise returns
 * -EILSEQ and sets `mismatch` to the image offset of the first difference. The range must lie within one object. */
ssize_t rbd_compare_and_write(rbd_image_t image, uint64_t offset, size_t length, const char *expected,
    const char *data, uint64_t *mismatch, int hints);

/* Waits for the requests in flight, which have their own results, and makes cached writes durable. */
int rbd_flush(rbd_image_t image);

/* The same as `rbd_flush`, because the library caches no reads. */
int rbd_invalidate_cache(rbd_image_t image);

/* Passes a range to `callback` in parts, with offsets from the start of the range, and returns its length. The data
 * is NULL for a part that holds only zeroes. */
int64_t rbd_read_iterate(rbd_image_t image, uint64_t offset, size_t length, rbd_read_callback_t callback,
    void *argument);

/* `rbd_read_iterate` with a 64-bit length. Returns 0. */
int rbd_read_iterate2(rbd_image_t image, uint64_t offset, uint64_t length, rbd_read_callback_t callback,
    void *argument);

/* Passes `callback` the extents that changed since the snapshot `from`, or the allocated extents if that is NULL.
 * A negative result from the callback ends the iteration and is returned. */
int rbd_diff_iterate(rbd_image_t image, const char *from, uint64_t offset, uint64_t length,
    rbd_diff_callback_t callback, void *argument);

/* `rbd_diff_iterate` that can leave out a clone's inherited data, or report whole objects, which is much faster. */
int rbd_diff_iterate2(rbd_image_t image, const char *from, uint64_t offset, uint64_t length, uint8_t include_parent,
    uint8_t whole_object, rbd_diff_callback_t callback, void *argument);

/* `rbd_diff_iterate2` with the snapshot's ID, or 0 for none, and `RBD_DIFF_ITERATE_FLAG_*` flags. */
int rbd_diff_iterate3(rbd_image_t image, uint64_t from, uint64_t offset, uint64_t length, uint32_t flags,
    rbd_diff_callback_t callback, void *argument);

/* ---- Asynchronous I/O ---- */

/* Creates a completion. `callback`, which may be NULL, runs on the cluster handle's callback thread. */
int rbd_aio_create_completion(void *argument, rbd_callback_t callback, rbd_completion_t *completion);

/* Releases a completion. A call in flight continues, and its callback still runs. */
void rbd_aio_release(rbd_completion_t completion);

/* Returns 1 if the call is complete, and 0 otherwise. */
int rbd_aio_is_complete(rbd_completion_t completion);

/* Waits until the call is complete and its callback has returned. */
int rbd_aio_wait_for_complete(rbd_completion_t completion);

/* Returns the number of bytes for a read, 0 for any other call that succeeded, or a negative errno value. */
ssize_t rbd_aio_get_return_value(rbd_completion_t completion);

/* Returns the argument that the completion was created with. */
void *rbd_aio_get_arg(rbd_completion_t completion);

/* Signals `descriptor` after each asynchronous request and its callback. `kind` is `EVENT_TYPE_PIPE` or
 * `EVENT_TYPE_EVENTFD`. An image takes one descriptor. */
int rbd_set_image_notification(rbd_image_t image, int descriptor, int kind);

/* Stores up to `count` signaled completions without waiting, and returns their number. */
int rbd_poll_io_events(rbd_image_t image, rbd_completion_t *completions, int count);

/* Starts `rbd_read`. The buffer must stay valid until the call is complete. Requests that are in flight together
 * take effect in any order. */
int rbd_aio_read(rbd_image_t image, uint64_t offset, size_t length, char *buffer, rbd_completion_t completion);

/* Starts `rbd_read2`. */
int rbd_aio_read2(rbd_image_t image, uint64_t offset, size_t length, char *buffer, rbd_completion_t completion,
    int hints);

/* Starts a read into several buffers. */
int rbd_aio_readv(rbd_image_t image, const struct iovec *buffers, int count, uint64_t offset,
    rbd_completion_t completion);

/* Starts `rbd_write`. Like every asynchronous call, it copies its input before it returns. */
int rbd_aio_write(rbd_image_t image, uint64_t offset, size_t length, const char *data, rbd_completion_t completion);

/* Starts `rbd_write2`. */
int rbd_aio_write2(rbd_image_t image, uint64_t offset, size_t length, const char *data, rbd_completion_t completion,
    int hints);

/* Starts a write from several buffers. */
int rbd_aio_writev(rbd_image_t image, const struct iovec *buffers, int count, uint64_t offset,
    rbd_completion_t completion);

/* Starts `rbd_discard`, with any length. */
int rbd_aio_discard(rbd_image_t image, uint64_t offset, uint64_t length, rbd_completion_t completion);

/* Starts `rbd_writesame`. */
int rbd_aio_writesame(rbd_image_t image, uint64_t offset, size_t length, const char *pattern, size_t pattern_length,
    rbd_completion_t completion, int hints);

/* Starts `rbd_write_zeroes`. */
int rbd_aio_write_zeroes(rbd_image_t image, uint64_t offset, size_t length, rbd_completion_t completion, int flags,
    int hints);

/* Starts `rbd_compare_and_write`. */
ssize_t rbd_aio_compare_and_write(rbd_image_t image, uint64_t offset, size_t length, const char *expected,
    const char *data, rbd_completion_t completion, uint64_t *mismatch, int hints);

/* Starts a compare-and-write from several buffers. */
ssize_t rbd_aio_compare_and_writev(rbd_image_t image, uint64_t offset, const struct iovec *expected,
    int expected_count, const struct iovec *data, int data_count, rbd_completion_t completion, uint64_t *mismatch,
    int hints);

/* Completes `completion` when the earlier requests are complete and durable. */
int rbd_aio_flush(rbd_image_t image, rbd_completion_t completion);

/* ---- Snapshots ---- */

/* Lists the snapshots, oldest first and followed by an entry without a name, and returns their number. If
 * `capacity` is too small, sets it to what is needed and returns -ERANGE. */
int rbd_snap_list(rbd_image_t image, rbd_snap_info_t *snapshots, int *capacity);

/* Frees the names of the results of `rbd_snap_list`. */
void rbd_snap_list_end(rbd_snap_info_t *snapshots);

/* Reports whether a snapshot exists. */
int rbd_snap_exists(rbd_image_t image, const char *name, bool *exists);

/* Creates a snapshot, after the handle's requests in flight. */
int rbd_snap_create(rbd_image_t image, const char *name);

/* `rbd_snap_create`. The `RBD_SNAP_CREATE_*` flags have no effect, because clients are never asked to quiesce. */
int rbd_snap_create2(rbd_image_t image, const char *name, uint32_t flags, librbd_progress_fn_t callback,
    void *argument);

/* Removes a snapshot. Returns -EBUSY if it is protected. Its data lives on until its last clone is gone. */
int rbd_snap_remove(rbd_image_t image, const char *name);

/* `rbd_snap_remove` that first flattens the clones and unprotects the snapshot, as `flags` asks. */
int rbd_snap_remove2(rbd_image_t image, const char *name, uint32_t flags, librbd_progress_fn_t callback,
    void *argument);

/* `rbd_snap_remove` by ID. */
int rbd_snap_remove_by_id(rbd_image_t image, uint64_t id);

/* Restores the size and the content of a snapshot. */
int rbd_snap_rollback(rbd_image_t image, const char *name);

/* `rbd_snap_rollback` with progress. */
int rbd_snap_rollback_with_progress(rbd_image_t image, const char *name, librbd_progress_fn_t callback,
    void *argument);

/* Renames a snapshot. */
int rbd_snap_rename(rbd_image_t image, const char *from, const char *to);

/* Protects a snapshot from removal. Returns -EBUSY if it is protected already. */
int rbd_snap_protect(rbd_image_t image, const char *name);

/* Unprotects a snapshot. Returns -EBUSY while it has clones, and -EINVAL if it is not protected. */
int rbd_snap_unprotect(rbd_image_t image, const char *name);

/* Sets `is_protected` to 1 or 0. */
int rbd_snap_is_protected(rbd_image_t image, const char *name, int *is_protected);

/* Gets the number of snapshots that any image may have. */
int rbd_snap_get_limit(rbd_image_t image, uint64_t *limit);

/* Gets the time of a snapshot's creation. */
int rbd_snap_get_timestamp(rbd_image_t image, uint64_t id, struct timespec *time);

/* Selects the snapshot that the handle reads, or the live image for NULL. A snapshot is read-only. */
int rbd_snap_set(rbd_image_t image, const char *name);

/* `rbd_snap_set` by ID. `LIBRADOS_SNAP_HEAD` is the live image. */
int rbd_snap_set_by_id(rbd_image_t image, uint64_t id);

/* Copies a snapshot's name in the form of `rbd_get_name`. */
int rbd_snap_get_name(rbd_image_t image, uint64_t id, char *name, size_t *size);

/* Gets a snapshot's ID. */
int rbd_snap_get_id(rbd_image_t image, const char *name, uint64_t *id);

/* Reports whether a snapshot is the user's, part of a group's snapshot, or removed and kept for its clones. */
int rbd_snap_get_namespace_type(rbd_image_t image, uint64_t id, rbd_snap_namespace_type_t *kind);

/* Copies the last name of a removed snapshot. */
int rbd_snap_get_trash_namespace(rbd_image_t image, uint64_t id, char *name, size_t size);

/* Describes a removed snapshot. Its original type is always that of a user's snapshot. */
int rbd_snap_get_trash_namespace2(rbd_image_t image, uint64_t id, rbd_snap_trash_namespace_t *original, size_t size);

/* Frees the string of the result of `rbd_snap_get_trash_namespace2`. */
int rbd_snap_trash_namespace_cleanup(rbd_snap_trash_namespace_t *original, size_t size);

/* Names the group's snapshot that a snapshot is part of. Returns -ENOENT if the image has left that group. */
int rbd_snap_get_group_namespace(rbd_image_t image, uint64_t id, rbd_snap_group_namespace_t *names, size_t size);

/* Frees the strings of the result of `rbd_snap_get_group_namespace`. */
int rbd_snap_group_namespace_cleanup(rbd_snap_group_namespace_t *names, size_t size);

/* ---- Parents and clones ---- */

/* Describes the parent of a clone. Returns -ENOENT if the image has no parent. */
int rbd_get_parent(rbd_image_t image, rbd_linked_image_spec_t *parent_image, rbd_snap_spec_t *snapshot);

/* Frees the strings of one linked image. */
void rbd_linked_image_spec_cleanup(rbd_linked_image_spec_t *image);

/* Frees the strings of a list of linked images. */
void rbd_linked_image_spec_list_cleanup(rbd_linked_image_spec_t *images, size_t count);

/* Frees the name of the snapshot from `rbd_get_parent`. */
void rbd_snap_spec_cleanup(rbd_snap_spec_t *snapshot);

/* Copies the names of the parent's pool, image and snapshot. Any buffer may be NULL. */
int rbd_get_parent_info(rbd_image_t image, char *pool, size_t pool_size, char *name, size_t name_size, char *snapshot,
    size_t snapshot_size);

/* `rbd_get_parent_info` with the parent's ID. */
int rbd_get_parent_info2(rbd_image_t image, char *pool, size_t pool_size, char *name, size_t name_size, char *id,
    size_t id_size, char *snapshot, size_t snapshot_size);

/* Gets the offset below which a clone inherits data, or 0 if the image has no parent. */
int rbd_get_overlap(rbd_image_t image, uint64_t *overlap);

/* Gets the `RBD_OPERATION_FEATURE_*` flags. */
int rbd_get_op_features(rbd_image_t image, uint64_t *features);

/* Copies all inherited data into the clone and its snapshots, and detaches the clone from its parent. */
int rbd_flatten(rbd_image_t image);

/* `rbd_flatten` with progress. */
int rbd_flatten_with_progress(rbd_image_t image, librbd_progress_fn_t callback, void *argument);

/* Lists the clones of the selected snapshot, or of all snapshots if none is selected. */
int rbd_list_children3(rbd_image_t image, rbd_linked_image_spec_t *children, size_t *count);

/* `rbd_list_children3` that includes the clones of clones. */
int rbd_list_descendants(rbd_image_t image, rbd_linked_image_spec_t *descendants, size_t *count);

/* Stores the pools and the names of the clones outside the trash in the form of `rbd_list`, and returns their
 * number. */
ssize_t rbd_list_children(rbd_image_t image, char *pools, size_t *pools_size, char *names, size_t *names_size);

/* Lists the clones in the form of `rbd_snap_list`, and returns their number. */
int rbd_list_children2(rbd_image_t image, rbd_child_info_t *array, int *capacity);

/* Frees the strings of one result of `rbd_list_children2`. */
void rbd_list_child_cleanup(rbd_child_info_t *child);

/* Frees the strings of the results of `rbd_list_children2`. */
void rbd_list_children_cleanup(rbd_child_info_t *children, size_t count);

/* ---- Copies ---- */

/* Copies the selected image or snapshot, with the image's metadata, to a new image. */
int rbd_copy(rbd_image_t image, rados_ioctx_t io, const char *name);

/* Copies over the start of another image, which must be at least as large. */
int rbd_copy2(rbd_image_t image, rbd_image_t target);

/* `rbd_copy` with options. */
int rbd_copy3(rbd_image_t image, rados_ioctx_t io, const char *name, rbd_image_options_t options);

/* `rbd_copy3`. Zeroes are always skipped in blocks of 4 KiB. */
int rbd_copy4(rbd_image_t image, rados_ioctx_t io, const char *name, rbd_image_options_t options, size_t sparse_size);

/* `rbd_copy` with progress. */
int rbd_copy_with_progress(rbd_image_t image, rados_ioctx_t io, const char *name, librbd_progress_fn_t callback,
    void *argument);

/* `rbd_copy2` with progress. */
int rbd_copy_with_progress2(rbd_image_t image, rbd_image_t target, librbd_progress_fn_t callback, void *argument);

/* `rbd_copy3` with progress. */
int rbd_copy_with_progress3(rbd_image_t image, rados_ioctx_t io, const char *name, rbd_image_options_t options,
    librbd_progress_fn_t callback, void *argument);

/* `rbd_copy4` with progress. */
int rbd_copy_with_progress4(rbd_image_t image, rados_ioctx_t io, const char *name, rbd_image_options_t options,
    librbd_progress_fn_t callback, void *argument, size_t sparse_size);

/* `rbd_copy3` that also copies the snapshots, up to the selected one. The copy of a clone has no parent. */
int rbd_deep_copy(rbd_image_t image, rados_ioctx_t io, const char *name, rbd_image_options_t options);

/* `rbd_deep_copy` with progress. */
int rbd_deep_copy_with_progress(rbd_image_t image, rados_ioctx_t io, const char *name, rbd_image_options_t options,
    librbd_progress_fn_t callback, void *argument);

/* ---- Locks and watchers ---- */

/* Sets `is_owner` to 1 if this handle owns the exclusive lock, and to 0 otherwise. Returns -ESHUTDOWN if another
 * client has broken the lock. */
int rbd_is_exclusive_lock_owner(rbd_image_t image, int *is_owner);

/* Takes the exclusive lock and keeps it, so that the writes of other handles return -EROFS. The mode
 * `RBD_LOCK_MODE_SHARED` returns -EOPNOTSUPP. */
int rbd_lock_acquire(rbd_image_t image, rbd_lock_mode_t mode);

/* Releases the exclusive lock. Returns -EINVAL if this handle does not own it. */
int rbd_lock_release(rbd_image_t image);

/* Gets the owner of the exclusive lock as `client.ID`. Returns -ENOENT if the lock is free. */
int rbd_lock_get_owners(rbd_image_t image, rbd_lock_mode_t *mode, char **owners, size_t *count);

/* Frees the results of `rbd_lock_get_owners`. */
void rbd_lock_get_owners_cleanup(char **owners, size_t count);

/* Blocklists the owner of the exclusive lock and frees the lock. Returns -EBUSY if the lock has another owner. */
int rbd_lock_break(rbd_image_t image, rbd_lock_mode_t mode, const char *owner_name);

/* Takes the advisory lock for this client. Returns -EBUSY if it has another holder, and -EEXIST if this client
 * holds it with this cookie. The lock outlives the handle, and does not stop I/O. */
int rbd_lock_exclusive(rbd_image_t image, const char *cookie);

/* Takes the advisory lock together with the holders that use the same tag. */
int rbd_lock_shared(rbd_image_t image, const char *cookie, const char *tag);

/* Releases the advisory lock. Returns -ENOENT unless this client holds it with this cookie. */
int rbd_unlock(rbd_image_t image, const char *cookie);

/* Blocklists a holder from `rbd_list_lockers` and releases its lock. */
int rbd_break_lock(rbd_image_t image, const char *client, const char *cookie);

/* Lists the holders of the advisory lock, or else the owner of the exclusive lock, in the form of
 * `rados_list_lockers`. */
ssize_t rbd_list_lockers(rbd_image_t image, int *exclusive, char *tag, size_t *tag_size, char *clients,
    size_t *clients_size, char *cookies, size_t *cookies_size, char *addresses, size_t *addresses_size);

/* Lists the handles that have the image open, including this one. */
int rbd_watchers_list(rbd_image_t image, rbd_image_watcher_t *watchers, size_t *count);

/* Frees the strings of the results of `rbd_watchers_list`. */
void rbd_watchers_list_cleanup(rbd_image_watcher_t *watchers, size_t count);

/* ---- Metadata ---- */

/* Lists the I/O limits, and the options that the image or its pool stores as metadata with the prefix `conf_`. */
int rbd_config_image_list(rbd_image_t image, rbd_config_option_t *options, int *count);

/* Frees the strings of the results of `rbd_config_image_list`. */
void rbd_config_image_list_cleanup(rbd_config_option_t *options, int count);

/* Copies a value. If `size` is too small, sets it to what is needed and returns -ERANGE. */
int rbd_metadata_get(rbd_image_t image, const char *key, char *value, size_t *size);

/* Sets a key of up to 255 bytes to a value of up to 64 KiB. */
int rbd_metadata_set(rbd_image_t image, const char *key, const char *value);

/* Removes a key. */
int rbd_metadata_remove(rbd_image_t image, const char *key);

/* Stores up to `limit` keys after `start`, and their values, in the form of `rbd_list`. A limit of 0 means all. */
int rbd_metadata_list(rbd_image_t image, const char *start, uint64_t limit, char *keys, size_t *keys_size,
    char *values, size_t *values_size);

/* Lists the I/O limits and the options that the pool stores. */
int rbd_config_pool_list(rados_ioctx_t io, rbd_config_option_t *options, int *count);

/* Frees the strings of the results of `rbd_config_pool_list`. */
void rbd_config_pool_list_cleanup(rbd_config_option_t *options, int count);

/* Copies a value of the pool in the form of `rbd_metadata_get`. */
int rbd_pool_metadata_get(rados_ioctx_t io, const char *key, char *value, size_t *size);

/* Sets a key of the pool. The key `conf_NAME` sets an option, which needs the permission to change pools. */
int rbd_pool_metadata_set(rados_ioctx_t io, const char *key, const char *value);

/* Removes a key of the pool. */
int rbd_pool_metadata_remove(rados_ioctx_t io, const char *key);

/* Lists the keys and values of the pool in the form of `rbd_metadata_list`. */
int rbd_pool_metadata_list(rados_ioctx_t io, const char *start, uint64_t limit, char *keys, size_t *keys_size,
    char *values, size_t *values_size);

/* ---- Migration ---- */

/* Hides an image that is not open, and creates its replacement, which clients can use at once. The features and the
 * order default to the source's. An empty `new_name` keeps the name. */
int rbd_migration_prepare(rados_ioctx_t io, const char *name, rados_ioctx_t new_io, const char *new_name,
    rbd_image_options_t options);

/* Copies the remaining data while the new image is in use. `name` is that of either image. */
int rbd_migration_execute(rados_ioctx_t io, const char *name);

/* `rbd_migration_execute` with progress. */
int rbd_migration_execute_with_progress(rados_ioctx_t io, const char *name, librbd_progress_fn_t callback,
    void *argument);

/* Removes the source of an executed migration. */
int rbd_migration_commit(rados_ioctx_t io, const char *name);

/* `rbd_migration_commit` with progress. */
int rbd_migration_commit_with_progress(rados_ioctx_t io, const char *name, librbd_progress_fn_t callback,
    void *argument);

/* Returns to the source, with all changes to the new image, which must not be open. */
int rbd_migration_abort(rados_ioctx_t io, const char *name);

/* `rbd_migration_abort` with progress. */
int rbd_migration_abort_with_progress(rados_ioctx_t io, const char *name, librbd_progress_fn_t callback,
    void *argument);

/* Describes a migration. Returns -EINVAL if the image has none. `size` is that of `status`. */
int rbd_migration_status(rados_ioctx_t io, const char *name, rbd_image_migration_status_t *status, size_t size);

/* Frees the strings of the result of `rbd_migration_status`. */
void rbd_migration_status_cleanup(rbd_image_migration_status_t *status);

/* Describes the source as JSON, in the form of `rbd_get_name`. Returns -ENOENT if the image has no migration. */
int rbd_get_migration_source_spec(rbd_image_t image, char *spec, size_t *size);

/* ---- Groups ---- */

/* Creates an empty group. */
int rbd_group_create(rados_ioctx_t io, const char *name);

/* Removes a group and its snapshots. The images stay. Succeeds if the group does not exist. */
int rbd_group_remove(rados_ioctx_t io, const char *name);

/* Lists the groups in the form of `rbd_list`. */
int rbd_group_list(rados_ioctx_t io, char *names, size_t *size);

/* Renames a group. */
int rbd_group_rename(rados_ioctx_t io, const char *from, const char *to);

/* Adds an image to a group. Returns -EEXIST if the image has a group. */
int rbd_group_image_add(rados_ioctx_t io, const char *group, rados_ioctx_t image_io, const char *image);

/* Takes an image out of a group. */
int rbd_group_image_remove(rados_ioctx_t io, const char *group, rados_ioctx_t image_io, const char *image);

/* Takes an image, which may be in the trash, out of a group. */
int rbd_group_image_remove_by_id(rados_ioctx_t io, const char *group, rados_ioctx_t image_io, const char *id);

/* Lists the images of a group, and returns their number. `size` is that of one element. */
int rbd_group_image_list(rados_ioctx_t io, const char *group, rbd_group_image_info_t *images, size_t size,
    size_t *count);

/* Frees the strings of the results of `rbd_group_image_list`. */
int rbd_group_image_list_cleanup(rbd_group_image_info_t *images, size_t size, size_t count);

/* Takes a snapshot of all images of a group at one instant. */
int rbd_group_snap_create(rados_ioctx_t io, const char *group, const char *name);

/* `rbd_group_snap_create` with the flags of `rbd_snap_create2`. */
int rbd_group_snap_create2(rados_ioctx_t io, const char *group, const char *name, uint32_t flags);

/* Removes a group's snapshot. */
int rbd_group_snap_remove(rados_ioctx_t io, const char *group, const char *name);

/* Renames a group's snapshot. */
int rbd_group_snap_rename(rados_ioctx_t io, const char *group, const char *from, const char *to);

/* Lists the snapshots of a group, and returns their number. `size` is that of one element. */
int rbd_group_snap_list(rados_ioctx_t io, const char *group, rbd_group_snap_info_t *snapshots, size_t size,
    size_t *count);

/* Frees the strings of the results of `rbd_group_snap_list`. */
int rbd_group_snap_list_cleanup(rbd_group_snap_info_t *snapshots, size_t size, size_t count);

/* Rolls all images of a group back. Returns -EBUSY while one of them is open. */
int rbd_group_snap_rollback(rados_ioctx_t io, const char *group, const char *name);

/* `rbd_group_snap_rollback` with progress, which counts images. */
int rbd_group_snap_rollback_with_progress(rados_ioctx_t io, const char *group, const char *name,
    librbd_progress_fn_t callback, void *argument);

/* END GENERATED FUNCTIONS */

#ifdef __cplusplus
}
#endif

#endif
