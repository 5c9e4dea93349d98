//! One worker thread, which has its own runtime and runs some of the producers and consumers as tasks. On the
//! hot path, workers share only progress counters, each of which has a single writer.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Barrier};
use std::thread;
use std::time::Duration;

use nix::time::ClockId;

use crate::audit::Seen;
use crate::consumer::group::{self, ConsumerGroup};
use crate::consumer::share_group::Member;
use crate::consumer::{Consumer, Share};
use crate::ledger::{Acked, TransactionEntry};
use crate::plan::{From, Goal, Plan, Window};
use crate::producer::keyed::KeyedProducer;
use crate::producer::{Assignment, Producer};
use crate::route::Route;
use crate::stats::Stats;

const TICK: Duration = Duration::from_millis(100);

/// A producer's share of the partitions, before it is bound to a thread.
#[derive(Debug, Clone)]
pub struct ProducerJob {
    pub number: u32,
    pub of: u32,
    pub partitions: Vec<u32>,
}

/// A consumer's share of the partitions within its group.
#[derive(Debug, Clone)]
pub struct ConsumerJob {
    pub group: usize,
    /// Its number in the group.
    pub member: usize,
    pub partitions: Vec<u32>,
}

/// The producers and consumers that one worker runs.
#[derive(Debug, Clone, Default)]
pub struct Jobs {
    pub producers: Vec<ProducerJob>,
    pub consumers: Vec<ConsumerJob>,
    /// Numbers of members of the share group, or of the consumer groups one after the other.
    pub members: Vec<usize>,
    pub cpu: Option<usize>,
}

/// What one worker measured.
#[derive(Debug, Default)]
pub struct Outcome {
    pub stats: Stats,
    pub acked: Vec<Acked>,
    pub transacted: Vec<TransactionEntry>,
    /// What the consumers of each group have read.
    pub seen: Vec<Seen>,
    /// The fraction of the measurement window in which this thread ran on a CPU, excluding busy-waiting.
    pub busy: f64,
    /// The fraction of the measurement window in which this thread was runnable but waited for a CPU.
    pub starved: f64,
    pub errors: Vec<String>,
}

/// Starts worker `number`. It connects, waits at `connected`, then at `go`, after which the window is set.
pub fn spawn(
    plan: Arc<Plan>,
    number: usize,
    jobs: Jobs,
    gates: Arc<(Barrier, Barrier)>,
) -> io::Result<thread::JoinHandle<io::Result<Outcome>>> {
    thread::Builder::new().name(format!("worker-{number}")).spawn(move || {
        let work = work(plan.clone(), number, jobs.clone(), &gates);
        match pin(jobs.cpu).and_then(|()| plan.traffic.driver.block_on(work)) {
            Ok(outcome) => outcome,
            Err(e) => {
                plan.failed.store(true, Ordering::Release);
                gates.0.wait();
                gates.1.wait();
                Err(e)
            }
        }
    })
}

fn pin(cpu: Option<usize>) -> io::Result<()> {
    let Some(cpu) = cpu else { return Ok(()) };
    let mut set = nix::sched::CpuSet::new();
    set.set(cpu)?;
    nix::sched::sched_setaffinity(nix::unistd::Pid::from_raw(0), &set).map_err(|e| {
        io::Error::other(format!(
            "cannot pin to CPU {cpu}: {e}; set --cpus to CPUs that exist on this machine"
        ))
    })
}

struct Cells {
    stats: Rc<RefCell<Stats>>,
    acked: Rc<RefCell<Vec<Acked>>>,
    transacted: Rc<RefCell<Vec<TransactionEntry>>>,
    seen: Vec<Rc<RefCell<Seen>>>,
    spun_ns: Rc<Cell<u64>>,
    errors: Rc<RefCell<Vec<String>>>,
}

struct Lanes {
    producers: Vec<(Writer, Route)>,
    readers: Vec<Reader>,
}

enum Writer {
    RoundRobin(Box<Producer>),
    Keyed(Rc<KeyedProducer>),
}

enum Reader {
    Assigned(Box<Consumer>, Route),
    ShareMember(Member),
    GroupMember(Share, Arc<ConsumerGroup>, usize),
}

async fn work(plan: Arc<Plan>, number: usize, jobs: Jobs, gates: &(Barrier, Barrier)) -> io::Result<Outcome> {
    let cells = Cells {
        stats: Rc::default(),
        acked: Rc::default(),
        transacted: Rc::default(),
        seen: (0..plan.traffic.groups).map(|_| Rc::default()).collect(),
        spun_ns: Rc::default(),
        errors: Rc::default(),
    };
    let lanes = open_all(&plan, number, &jobs, &cells).await;
    if lanes.is_err() {
        plan.failed.store(true, Ordering::Release);
    }
    // Blocks the thread, which has nothing else to do yet.
    gates.0.wait();
    gates.1.wait();
    let lanes = lanes?;
    if plan.failed.load(Ordering::Acquire) {
        return Ok(Outcome::default());
    }
    let Some(window) = plan.window.get() else { return Ok(Outcome::default()) };
    let (mut settlements, mut keyed) = (Vec::new(), Vec::new());
    for (writer, _) in &lanes.producers {
        match writer {
            Writer::RoundRobin(producer) => settlements.push(producer.settlement()),
            Writer::Keyed(producer) => keyed.push(producer.clone()),
        }
    }
    let (busy, starved) = run_lanes(&plan, number, lanes, &cells, window).await;
    settlements.into_iter().for_each(|s| s.settle());
    keyed.iter().for_each(|producer| producer.settle());
    Ok(Outcome {
        stats: cells.stats.take(),
        acked: cells.acked.take(),
        transacted: cells.transacted.take(),
        seen: cells.seen.iter().map(|seen| seen.take()).collect(),
        busy,
        starved,
        errors: cells.errors.take(),
    })
}

async fn open_all(plan: &Arc<Plan>, number: usize, jobs: &Jobs, cells: &Cells) -> io::Result<Lanes> {
    let mut lanes = Lanes { producers: Vec::new(), readers: Vec::new() };
    for job in &jobs.producers {
        let assignment = Assignment {
            plan: plan.clone(),
            number: job.number,
            of: job.of,
            partitions: job.partitions.clone(),
            worker: number,
            stats: cells.stats.clone(),
            acked: cells.acked.clone(),
            transacted: cells.transacted.clone(),
            spun_ns: cells.spun_ns.clone(),
        };
        let writer = match plan.traffic.keyed {
            Some(keyed) => Writer::Keyed(KeyedProducer::new(assignment, keyed)),
            None => Writer::RoundRobin(Box::new(Producer::new(assignment)?)),
        };
        let route = match &writer {
            Writer::RoundRobin(producer) => producer.connect().await?,
            Writer::Keyed(producer) => producer.connect().await?,
        };
        lanes.producers.push((writer, route));
    }
    let share = |group: usize, member: usize, partitions| Share {
        plan: plan.clone(),
        partitions,
        consumer: group * plan.traffic.consumers + member,
        worker: number,
        stats: cells.stats.clone(),
        seen: cells.seen[group].clone(),
        lease: None,
    };
    for &number in &jobs.members {
        let (group, member) = (number / plan.traffic.consumers, number % plan.traffic.consumers);
        let share = share(group, member, Vec::new());
        lanes.readers.push(match &plan.share_group {
            Some(share_group) => Reader::ShareMember(Member::new(share, share_group.clone(), member)),
            None => Reader::GroupMember(share, plan.consumer_groups[group].clone(), member),
        });
    }
    for job in &jobs.consumers {
        let consumer = Consumer::new(share(job.group, job.member, job.partitions.clone()));
        let route = consumer.connect().await?;
        lanes.readers.push(Reader::Assigned(Box::new(consumer), route));
    }
    Ok(lanes)
}

/// Runs every producer and consumer task until it finishes or the drain ends. Returns the fractions of the
/// measurement window in which the thread was busy and in which it waited for a CPU.
async fn run_lanes(
    plan: &Arc<Plan>,
    number: usize,
    lanes: Lanes,
    cells: &Cells,
    window: &Window,
) -> (f64, f64) {
    let mut tasks = Vec::new();
    for (writer, route) in lanes.producers {
        let (plan, errors) = (plan.clone(), cells.errors.clone());
        tasks.push(tokio::task::spawn_local(async move {
            if let Some(window) = plan.window.get() {
                let result = match writer {
                    Writer::RoundRobin(producer) => producer.run(route, window).await,
                    Writer::Keyed(producer) => producer.run(route, window).await,
                };
                finish(&plan, window, &errors, "producer", result);
            }
            plan.producers_left.fetch_sub(1, Ordering::AcqRel);
        }));
    }
    let reading = Rc::new(Cell::new(lanes.readers.len()));
    for reader in lanes.readers {
        let (plan, errors, reading) = (plan.clone(), cells.errors.clone(), reading.clone());
        tasks.push(tokio::task::spawn_local(async move {
            if let Some(window) = plan.window.get() {
                await_traffic(&plan, window).await;
                let result = match reader {
                    Reader::Assigned(consumer, route) => consumer.run(route, window).await,
                    Reader::ShareMember(member) => member.run(window).await,
                    Reader::GroupMember(share, group, member) => {
                        group::consume(share, group, member, window).await
                    }
                };
                finish(&plan, window, &errors, "consumer", result);
            }
            reading.set(reading.get() - 1);
        }));
    }
    let aborts: Vec<_> = tasks.iter().map(|t| t.abort_handle()).collect();
    let meter = Cell::new(Meter::default());
    let all = async {
        for task in tasks {
            // A task reports its own errors, and an aborted one has none.
            let _aborted = task.await;
        }
    };
    tokio::select! {
        () = all => {}
        () = watch(plan, number, cells, window, &meter) => aborts.iter().for_each(|a| a.abort()),
    }
    if plan.traffic.producers > 0 {
        cells.stats.borrow_mut().unread_consumers = reading.get() as u64;
    }
    tokio::task::yield_now().await;
    meter.get().shares()
}

/// A consumer that has records waiting would otherwise read them before anything counts them.
async fn await_traffic(plan: &Plan, window: &Window) {
    if plan.traffic.goal == Goal::CatchUp || plan.traffic.from == From::Earliest {
        let early_ns = window.traffic_start_ns.saturating_sub(plan.clock.now());
        tokio::time::sleep(Duration::from_nanos(early_ns)).await;
    }
}

fn finish(plan: &Plan, window: &Window, errors: &RefCell<Vec<String>>, who: &str, result: io::Result<()>) {
    if let Err(e) = result {
        errors.borrow_mut().push(format!("{who}: {e}"));
        plan.failed.store(true, Ordering::Release);
        window.cut(plan.clock.now());
    }
}

/// The thread's scheduler statistics at the first and the last tick inside the measurement window.
#[derive(Debug, Default, Clone, Copy)]
struct Meter {
    first: Option<Tick>,
    last: Tick,
}

#[derive(Debug, Default, Clone, Copy)]
struct Tick {
    at_ns: u64,
    cpu_ns: u64,
    waited_ns: u64,
}

impl Meter {
    fn shares(&self) -> (f64, f64) {
        let Some(first) = self.first else { return (0.0, 0.0) };
        let share = |from: u64, to: u64| {
            to.saturating_sub(from) as f64 / self.last.at_ns.saturating_sub(first.at_ns).max(1) as f64
        };
        (share(first.cpu_ns, self.last.cpu_ns), share(first.waited_ns, self.last.waited_ns))
    }
}

/// Ticks until the measurement window and the drain have ended.
async fn watch(plan: &Plan, number: usize, cells: &Cells, window: &Window, meter: &Cell<Meter>) {
    let drain_ns = plan.traffic.drain.as_nanos() as u64;
    loop {
        tokio::time::sleep(TICK).await;
        let now = plan.clock.now();
        let cpu = thread_cpu_ns();
        let spun = cells.spun_ns.get();
        let live = &plan.progress[number];
        live.cpu_ns.store(cpu as i64, Ordering::Relaxed);
        live.spin_ns.store(spun, Ordering::Relaxed);
        if window.contains(now) {
            let mut m = meter.get();
            m.last = Tick { at_ns: now, cpu_ns: cpu.saturating_sub(spun), waited_ns: thread_waited_ns() };
            m.first = m.first.or(Some(m.last));
            meter.set(m);
        }
        if now > window.end_ns().saturating_add(drain_ns) {
            return;
        }
    }
}

fn thread_cpu_ns() -> u64 {
    ClockId::CLOCK_THREAD_CPUTIME_ID
        .now()
        .map_or(0, |t| t.tv_sec() as u64 * 1_000_000_000 + t.tv_nsec() as u64)
}

/// Nanoseconds that this thread waited on a run queue (second field of schedstat, Documentation/scheduler); 0
/// where the kernel does not keep it.
fn thread_waited_ns() -> u64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    text.split_whitespace().nth(1).and_then(|field| field.parse().ok()).unwrap_or(0)
}
