//! The steps of "Restore a partition's directory" in `docs/troubleshooting.md`.

use std::path::Path;

use thalweg_engine::io::OpenMode;
use thalweg_engine::io::sim::{SimOptions, SimWorld};
use thalweg_engine::reactor::Io;

use crate::faults::{append, create, ids, numbered, partition};
use crate::harness::{Server, engine_options};

/// Changes the files, kills the process, and starts the next one.
fn restart_after(
    world: &mut SimWorld,
    server: Server,
    change: impl AsyncFnOnce(Io, &Path) + 'static,
) -> Server {
    let (io, directory) = (server.runner.io(0).clone(), engine_options(1).dirs[0].join("topic1-0"));
    server.run(partition(1), async move { change(io, &directory).await }).unwrap();
    drop(server);
    *world = world.process_kill();
    Server::start(world, &engine_options(1))
}

#[test]
fn a_directory_that_returns_as_refused_gets_nothing_of_the_log_that_replaced_it() {
    for is_killed in [false, true] {
        let world = &mut SimWorld::new(SimOptions::new(1));
        let server = Server::start(world, &engine_options(1));
        let id = create(&server, 1);
        for number in 1..=3 {
            append(&server, id, numbered(number, 100)).unwrap();
        }
        server.shutdown().unwrap();
        let server = restart_after(world, server, async |io, dir| io.rename(dir, "/old").await.unwrap());
        append(&server, create(&server, 1), numbered(4, 30)).unwrap();
        if !is_killed {
            server.shutdown().unwrap();
        }
        let server = restart_after(world, server, async |io, dir| {
            io.rename(dir, "/new").await.unwrap();
            io.rename("/old", dir).await.unwrap();
            io.open(dir.join("thalweg.refused"), OpenMode::BufferedCreate).await.unwrap();
        });
        server.shutdown().unwrap();
        let server = restart_after(world, server, async |io, dir| {
            io.unlink(dir.join("thalweg.refused")).await.unwrap()
        });
        assert_eq!(ids(&server, id), [1, 2, 3], "killed: {is_killed}");
    }
}
