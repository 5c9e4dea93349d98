//! `thalweg-server [--from-env] server.properties [--override property=value]*`

use std::process::ExitCode;

use thalweg_control_planes::CONTROL_PLANES;

/// The system allocator returns large buffers to the kernel after every request, and each new one then costs
/// a page fault per 4 KiB. Transparent huge pages are disabled (`no_thp`), because the first touch of one
/// clears 2 MiB while the shard waits, which takes 20 ms if a hypervisor has to back the memory.
#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    thalweg_runtime::enable_disposal_thread();
    thalweg_server::broker::main(std::env::args().skip(1), CONTROL_PLANES, thalweg_commit::commit!())
}
