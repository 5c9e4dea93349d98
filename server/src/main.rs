//! `thalweg-server [--from-env] server.properties [--override property=value]*`

use std::process::ExitCode;

use thalweg_control_planes::CONTROL_PLANES;

/// The system's allocator gives large buffers back after every request, and each then costs a page fault
/// every 4 KiB. Without huge pages (`no_thp`): the first touch of one clears 2 MiB while the shard waits, 20
/// ms where a hypervisor has to find them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    thalweg_server::broker::main(std::env::args().skip(1), CONTROL_PLANES)
}
