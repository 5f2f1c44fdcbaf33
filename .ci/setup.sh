# What the stages need: real peers, other programs, and other builds. Sourced by `.ci/run`.
# shellcheck shell=bash disable=SC2154

# copy DIRECTORY: copy the tracked files and the new ones, but none that Git ignores.
copy() {
  mkdir "$1"
  (cd "$root" && git ls-files --cached --others --exclude-standard -z |
    while IFS= read -r -d '' file; do
      if [[ -e "$file" ]]; then printf '%s\0' "$file"; fi
    done | tar --create --null --files-from=-) | tar --extract --directory "$1"
}

# once FUNCTION: run a set-up step unless an earlier or concurrent stage has completed it.
once() (
  flock 9
  if [[ ! -e "$work/$1.done" ]]; then
    "$1" 9>&-
    touch "$work/$1.done"
  fi
) 9>"$work/$1.lock"

# missing WHAT: fail in CI. Elsewhere only warn, and the affected tests skip.
missing() {
  echo "could not install $*" >&2
  [[ -z "${CI:-}" ]]
}

installed() {
  local package
  for package in "$@"; do
    [[ "$(dpkg-query --show --showformat='${db:Status-Status}' "$package" 2>/dev/null)" == installed ]] ||
      return 1
  done
}

# debian PACKAGE...
debian() {
  installed "$@" && return
  if [[ "$(id -u)" -eq 0 ]] && command -v apt-get >/dev/null; then
    export DEBIAN_FRONTEND=noninteractive
    apt-get update -qq && apt-get install -y -qq --no-install-recommends "$@" >/dev/null || true
  fi
  installed "$@" || missing "the Debian packages $*"
}

# conda DIRECTORY ARGUMENT...
conda() {
  micromamba create --yes --quiet --prefix "$1" --channel conda-forge "${@:2}" >/dev/null ||
    missing "${*:2} from conda-forge"
}

# need_peers PACKAGE...: install real peers. A test that then skips for lack of one fails.
need_peers() {
  debian "$@"
  if installed "$@"; then export SHOAL_REQUIRE_PEERS=1; fi
}

main_peers=(serf etcd-server etcd-client zookeeper postgresql pgbouncer bind9-dnsutils iproute2 nftables
  nginx)
all_peers=("${main_peers[@]}" busybox chromium clickhouse-server clickhouse-client default-jdk-headless
  golang-go golang-etcd-server-dev golang-github-samuel-go-zookeeper-dev libcurator-recipes-java)

# Debian's Consul is too old.
install_consul() { conda "$work/consul" consul; }

need_consul() {
  if [[ -z "${SHOAL_CONSUL:-}" ]] && ! command -v consul >/dev/null; then
    once install_consul
    if [[ -x "$work/consul/bin/consul" ]]; then export SHOAL_CONSUL="$work/consul/bin/consul"; fi
  fi
}

# uWSGI has no wheel, so no extra includes it. Its build can fail with several threads.
need_uwsgi() {
  debian gcc libc6-dev python3-dev
  CPUCOUNT=1 "$python" -m pip install --quiet uwsgi==2.0.31 || missing uWSGI
}

# need_platforms PACKAGE...: what checks the deployment files, and these further programs.
need_platforms() {
  debian systemd curl jq
  if [[ -z "${SHOAL_PROGRAMS:-}" ]]; then
    local folder="$work/programs-$BASHPID" # Each stage has its own.
    conda "$folder" docker-compose kubernetes-server kubernetes-client "$@"
    export SHOAL_PROGRAMS="$folder/bin"
  fi
}

# Programs that use a Consul, an etcd or a ZooKeeper. Debian's Prometheus cannot query a Consul,
# but provides `promtool`.
need_programs() {
  debian prometheus postgresql patroni python3-consul python3-etcd python3-kazoo
  debian debootstrap systemd-container buildah # for the unit and the image of `examples/reports`
  need_platforms vault nomad opentofu traefik prometheus
}

# constrain FILE: limit the versions that pip installs, also in build environments.
constrain() { export PIP_CONSTRAINT="$1" PIP_BUILD_CONSTRAINT="$1"; }

# Print the lowest declared version of each dependency of Shoal's features, as constraints.
lowest_versions() {
  "$python" - <<'END'
import re, tomllib

with open("pyproject.toml", "rb") as file:
    project = tomllib.load(file)["project"]
declared = project["dependencies"]
for extra in "consul", "etcd", "etcd-client", "http", "postgresql":
    declared += project["optional-dependencies"][extra]
for each in declared:
    print(*re.match(r"([\w-]+).*?>=([\d.]+)", each).groups(), sep="==")
END
}

# lowest_wheels PYTHON: raise each constraint on the standard input to its next version with a wheel.
lowest_wheels() {
  local name version
  while IFS='=' read -r name _ version; do
    # psycopg's compiled part is a package of its own.
    "$1" -m pip index versions --only-binary=:all: --json "${name/psycopg/psycopg-binary}" | "$python" -c '
import json, sys
from packaging.version import Version

name, lowest = sys.argv[1], Version(sys.argv[2])
versions = map(Version, json.load(sys.stdin)["versions"])
print(name, min(each for each in versions if each >= lowest), sep="==")' "$name" "$version"
  done
}

# The supported versions of Python, oldest first.
mapfile -t pythons < <(sed -nE 's/.*"Programming Language :: Python :: (3\.[0-9]+)".*/\1/p' \
  "$root/pyproject.toml")

# Coverage is measured on the newest Python, where it costs almost nothing.
install_newest() {
  conda "$work/newest" "python=${pythons[-1]}"
  "$work/newest/bin/python" -m venv "$work/venv"
  "$work/venv/bin/pip" install --quiet '.[test,examples]'
}

# Windows CPython and its wheels. Later releases of `cryptography` and `bcrypt` need a DLL that
# Wine 8 lacks. pip evaluates markers for Linux, so `colorama` and `tzdata` must be named.
install_wine() {
  debian wine wine64
  conda "$work/windows" --platform win-64 python=3.11
  grep -vE '^(bcrypt|cryptography)==' "$PIP_CONSTRAINT" >"$work/windows.txt"
  constrain "$work/windows.txt"
  "$python" -m pip install --quiet --no-compile --platform win_amd64 --python-version 3.11 \
    --only-binary=:all: --target "$work/windows/Lib/site-packages" '.[consul,etcd]' \
    'cryptography<43' 'bcrypt<4.2' colorama tzdata hypothesis kazoo pytest pytest-timeout
}

# The same source, compiled by mypyc.
install_compiled() {
  copy "$work/compiled"
  cd "$work/compiled"
  HATCH_BUILD_HOOK_ENABLE_MYPYC=1 "$python" -m pip wheel --quiet --no-deps --wheel-dir dist .
  PYTHONPATH="$PWD" "$python" -c 'import raft.server.server as s; assert s.__file__.endswith(".so"), s'
}
