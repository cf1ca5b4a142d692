"""The interface of `ika` for asyncio: on the handles from this `connect`, every request returns a coroutine."""

from ika._native import Cluster, File, FileSystem, Image, Images, ObjectNames, Pool
from ika._native import connect_async as connect

__all__ = ["Cluster", "File", "FileSystem", "Image", "Images", "ObjectNames", "Pool", "connect"]
