//! Applies the host's memory budget to this daemon.

use local::HostMemory;

/// Reads the budget, and fits the process's pool of idle payload buffers to it.
pub fn adopt() -> HostMemory {
    let memory = HostMemory::of_process();
    buffers::keep_at_most(usize::try_from(memory.idle_buffer_bytes()).unwrap_or(usize::MAX));
    tracing::info!("the host's memory budget is {} MiB", memory.bytes() >> 20);
    memory
}
