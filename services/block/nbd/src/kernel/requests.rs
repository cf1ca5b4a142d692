//! Serves the requests of a mapped device from the kernel's socket.
//!
//! The kernel has no timeout for a request. It gives one up only when the device is unmapped, and closes the socket then.
//! The image may be in use elsewhere afterwards, so no change begins once the socket is closed.

use std::{io::ErrorKind, os::unix::net::UnixStream, sync::Arc};

use block::Image;
use client::Result;

use super::mapping::failed;
use crate::{
    connection::Connection, exports::Export, listener::Probe, memory::SharedBudget, request::Agreement, transmission,
};

/// Serves until the device is unmapped or `stop` completes, and closes the image.
pub(super) async fn serve(image: &Image, socket: UnixStream, is_read_only: bool, stop: impl Future) -> Result<()> {
    let duplicate = || Probe::of(&socket).map_err(failed("duplicate the socket"));
    let (probe, export) = (duplicate()?, Arc::new(Export::of_device(image.clone(), duplicate()?)));
    let stream = socket.set_nonblocking(true).and_then(|()| tokio::net::UnixStream::from_std(socket));
    let stream = Box::new(stream.map_err(failed("register the socket"))?);
    // The size changes, so the image alone checks the ranges.
    let agreement = Agreement { size: u64::MAX, is_read_only, has_structured_replies: false, has_block_status: false };
    let connection = Connection { stream, export, agreement };
    let served = transmission::serve(connection, probe, &SharedBudget::new(0), &Arc::default(), stop).await;
    image.close().await?;
    match served {
        // The kernel closes the socket without waiting for replies when the device is unmapped.
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::BrokenPipe | ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof
            ) =>
        {
            Ok(())
        }
        served => served.map_err(failed("serve the device")),
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, io::Write, net::Shutdown, time::Duration};

    use super::*;
    use crate::two_writers::TwoWriters;

    const WRITE: u32 = 1;
    const DISCONNECT: u32 = 2;

    /// A request for the first byte.
    fn request(kind: u32, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap();
        [&0x2560_9513_u32.to_be_bytes()[..], &kind.to_be_bytes(), &[0; 16], &length.to_be_bytes(), payload].concat()
    }

    /// Acts as the kernel during `unmap --force`.
    fn unmap(mut kernels: UnixStream) {
        kernels.write_all(&request(DISCONNECT, &[])).unwrap();
        kernels.shutdown(Shutdown::Both).unwrap();
    }

    #[tokio::test]
    async fn a_server_that_resumes_after_an_unmap_drops_the_unread_writes() {
        for is_shared in [false, true] {
            let disk = TwoWriters::start(is_shared).await;
            let (socket, mut kernels) = UnixStream::pair().unwrap();
            kernels.write_all(&request(WRITE, b"1").repeat(200)).unwrap();
            unmap(kernels);
            disk.other.write(0, "2".into()).await.unwrap();
            serve(&disk.served, socket, false, pending::<()>()).await.unwrap();
            assert_eq!(disk.other.read(0, 1).await.unwrap(), "2", "shared: {is_shared}");
        }
    }

    #[tokio::test]
    async fn an_unmap_fences_the_writes_that_wait_for_the_osds() {
        let disk = TwoWriters::start(true).await;
        let (socket, mut kernels) = UnixStream::pair().unwrap();
        let (cluster, admin) = (disk.served.cluster(), disk.other.cluster());
        let host = async {
            disk.served.write(0, "0".into()).await.unwrap();
            admin.command_line(&["osd", "pause"], "").await.unwrap();
            cluster.refresh_map().await.unwrap();
            let before = cluster.operation_count();
            kernels.write_all(&request(WRITE, b"1")).unwrap();
            while cluster.operation_count() == before {
                platform::pause(Duration::from_millis(10)).await;
            }
            unmap(kernels);
            let is_fenced = admin.wait_for(|map| map.is_blocklisted(disk.served.client_id()));
            tokio::time::timeout(Duration::from_secs(60), is_fenced).await.unwrap().unwrap();
            admin.command_line(&["osd", "unpause"], "").await.unwrap();
        };
        let (served, ()) = tokio::join!(serve(&disk.served, socket, false, pending::<()>()), host);
        served.unwrap_err();
        assert_eq!(disk.other.read(0, 1).await.unwrap(), "0");
    }
}
