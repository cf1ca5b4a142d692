"""The exceptions of this package. Each is an `OSError` with an `errno`."""

import errno
import os


class Error(OSError):
    """A request failed."""

    code: str | None = None
    """The precise cause where the cluster names one, such as `no_pool` or `lock_busy`."""


class NotFoundError(Error, FileNotFoundError):
    """The pool, object, attribute, image, snapshot or file does not exist."""


class ExistsError(Error, FileExistsError):
    """The name is taken."""


class ConflictError(Error):
    """The target is in use, locked or not empty."""


class InvalidError(Error, ValueError):
    """An argument is malformed or beyond a limit, or the handle is read-only."""


class PermissionDeniedError(Error, PermissionError):
    """The key lacks the capability, the file's mode forbids the access, or the client is blocklisted."""


class NoSpaceError(Error):
    """The cluster is full or a quota is reached."""


class TimedOutError(Error, TimeoutError):
    """The cluster did not reply in time. A write may still take effect."""


class DamagedError(Error):
    """The stored data is damaged."""


class ClosedError(Error):
    """The handle is closed, or belongs to the parent of a forked process."""


_ERRNO_OF_CAUSE = {
    "busy": errno.EBUSY,
    "lock_busy": errno.EBUSY,
    "not_empty": errno.ENOTEMPTY,
    "no_attribute": errno.ENODATA,
    "quota_exceeded": errno.EDQUOT,
    "read_only": errno.EROFS,
    "closed": errno.EBADF,
    "damaged": errno.EBADMSG,
    "denied": errno.EACCES,
    "exists": errno.EEXIST,
    "full": errno.ENOSPC,
    "invalid": errno.EINVAL,
    "not_found": errno.ENOENT,
    "retry": errno.ETIMEDOUT,
}

_CLASS_OF_ERRNO: dict[int, type[Error]] = {
    errno.EACCES: PermissionDeniedError,
    errno.EBADF: ClosedError,
    errno.EBADMSG: DamagedError,
    errno.EBUSY: ConflictError,
    errno.EDQUOT: NoSpaceError,
    errno.EEXIST: ExistsError,
    errno.EINVAL: InvalidError,
    errno.ENAMETOOLONG: InvalidError,
    errno.ENODATA: NotFoundError,
    errno.ENOENT: NotFoundError,
    errno.ENOSPC: NoSpaceError,
    errno.ENOTEMPTY: ConflictError,
    errno.EPERM: PermissionDeniedError,
    errno.EROFS: InvalidError,
    errno.ETIMEDOUT: TimedOutError,
}


def _from_cluster(kind: str, code: str | None, message: str) -> Error:
    number = _ERRNO_OF_CAUSE.get(code or kind) or _ERRNO_OF_CAUSE.get(kind, errno.EIO)
    error = _CLASS_OF_ERRNO.get(number, Error)(number, message)
    error.code = code
    return error


def _from_file_system(number: int, path: str) -> Error:
    return _CLASS_OF_ERRNO.get(number, Error)(number, os.strerror(number), path)
