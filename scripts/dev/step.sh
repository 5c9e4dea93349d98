# shellcheck shell=bash
# The functions that the commands in steps.toml share.

# One profile for programs and tests: the third-party crates are then built once. The benchmarks bring other crates
# along, which would change the features of shared crates: they have a step of their own.
built=(--locked --profile checked --workspace --exclude thalweg-benches)

# The Debian package of each command that is named differently. `venv` is Python's module.
declare -A package_of=(
  [aarch64-linux-gnu-gcc]=gcc-aarch64-linux-gnu [busybox]=busybox-static [c++]=g++ [cc]=gcc [go]=golang-go [ip]=iproute2
  [java]=default-jre-headless [javac]=default-jdk-headless [keytool]=default-jre-headless [mkfs.btrfs]=btrfs-progs
  [mkfs.xfs]=xfsprogs [mvn]=maven [prlimit]=util-linux [qemu-aarch64-static]=qemu-user-static
  [qemu-system-x86_64]=qemu-system-x86 [taskset]=util-linux [venv]=python3-venv
)

is_root() { [ "$(id -u)" = 0 ]; }
is_x86() { [ "$(uname -m)" = x86_64 ]; }

# cannot_run REASON: ends the step, which counts as skipped
cannot_run() { echo "$1"; exit 77; }

# try COMMAND...: if the command fails, the step goes on, and fails at its end
try() { echo "== $*"; "$@" || trap 'exit 1' EXIT; }

# part COMMAND...: if the command cannot run here, it has printed `skipped NAME: REASON`, and the step goes on
part() { "$@" || [ $? = 77 ]; }

# need COMMAND...: installs the Debian packages of those that are missing
need() {
  local name package install=(env DEBIAN_FRONTEND=noninteractive timeout 300 apt-get install -y --no-install-recommends)
  for name; do
    if [ "$name" = venv ]; then python3 -c 'import ensurepip'; else command -v "$name"; fi >/dev/null 2>&1 && continue
    package=${package_of[$name]:-$name}
    if ! is_root || ! command -v apt-get >/dev/null; then echo "$name is missing; run: sudo apt-get install $package"; return 1; fi
    echo "installing $package"
    # Steps run at the same time, and apt-get does not wait for another one.
    { flock 8; "${install[@]}" "$package" || { timeout 120 apt-get update && "${install[@]}" "$package"; }; } 8<scripts/check || return
  done
}

# The tools are linked with librdkafka, which make builds with C and C++ compilers.
need_rust() {
  command -v cargo >/dev/null || { echo "cargo is missing; install Rust from https://rustup.rs"; return 1; }
  cargo --version || { echo "the toolchain that rust-toolchain.toml names is not installed: rustup toolchain install"; return 1; }
  need cc c++ make
}

need_zookeeper() { need java mvn venv && tests/system/install-clients kafka 3.2.0; }

# Kafka 3.2.0 cannot log in with SASL on Java 24 or later (KAFKA-17078). The rest of the step uses Debian's Java 17.
use_java_17() {
  local jdk
  jdk=/usr/lib/jvm/java-17-openjdk-$(dpkg --print-architecture)
  package_of[$jdk/bin/javac]=openjdk-17-jdk-headless
  need "$jdk/bin/javac" && export JAVA_HOME=$jdk PATH=$jdk/bin:$PATH
}

need_emulator() {
  is_x86 || cannot_run "the virtual machine needs x86-64, and this is $(uname -m)"
  need qemu-system-x86_64 busybox
}

# With the tests, so that programs and tests agree on the features of what they share, which is then built once.
compile() { cargo build "${built[@]}" --lib --bins --examples --tests "$@"; }

# Crates that cannot be cached are compiled again by the next clone.
keep_crates() { scripts/dev/crates keep || true; }

# without_warnings CARGO_COMMAND...: cargo repeats the warnings of what it has compiled before
without_warnings() { "$@" --message-format short 2>&1 | tee "$TMPDIR/said.$$" && ! grep -q 'warning: ' "$TMPDIR/said.$$"; }

# printing PATTERN COMMAND...: the command must also print a matching line. Cargo succeeds when a name matches no test.
printing() { "${@:2}" | tee "$TMPDIR/said.$$" && grep -q "$1" "$TMPDIR/said.$$"; }

# ignored_test NAME [WRAPPER...]: runs a unit test that needs a real server
ignored_test() { printing "^test .*$1 ... ok$" "${@:2}" cargo test "${built[@]}" --lib -- --ignored "$1"; }
