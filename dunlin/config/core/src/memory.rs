//! The memory limit of a process, and how a node and a gateway divide it.
//!
//! The limit is the lowest of the setting `memory_limit`, the machine's memory, and the limits of
//! the process's cgroup and its ancestors. A container sees only a part of the hierarchy, so the
//! path of the cgroup is resolved against the root of each mount.

use std::path::{Path, PathBuf};

use crate::values;

const MIB: usize = 1_024 * 1_024;
/// The smallest budget.
pub const BUDGET_MIN: usize = 16 * MIB;
/// Memory of a process without clients and channels.
const BASE_BYTES: usize = 32 * MIB;

/// The largest default budget of a single server that has no cgroup limit.
const SHARED_MACHINE_BUDGET_MAX: usize = 1_024 * MIB;
/// The file that states the memory of the machine.
const MEMINFO: &str = "/proc/meminfo";
/// The source of that figure without the file.
const MACHINE: &str = "the machine";
/// The source of a limit that the configuration states.
const SETTING: &str = "memory_limit";
/// Above `memory.high`, which systemd calls `MemoryHigh=`, the kernel throttles a process.
const FILES_V2: [&str; 2] = ["memory.max", "memory.high"];
/// `memory.stat` also has the limits of ancestors that a container cannot see, as of a task of ECS.
const FILES_V1: [&str; 2] = ["memory.limit_in_bytes", "memory.stat"];

/// The most memory that a process can use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limit {
    pub bytes: usize,
    /// The file or the setting that states the limit.
    pub source: PathBuf,
}

impl Limit {
    /// Describes a use of more than nine tenths of the limit.
    pub fn pressure(&self, used_bytes: usize) -> Option<String> {
        let (used, limit) = (used_bytes / MIB, self.bytes / MIB);
        (used_bytes > self.bytes / 10 * 9).then(|| format!("it uses {used} of {limit} MiB"))
    }

    /// Describes a limit that is more than a tenth below the one that the process was sized for.
    pub fn shortfall(&self, sized_for_bytes: usize) -> Option<String> {
        let (sized_for, limit) = (sized_for_bytes / MIB, self.bytes / MIB);
        (self.bytes < sized_for_bytes / 10 * 9).then(|| {
            let source = self.source.display();
            format!("it was sized for {sized_for} MiB, and {source} now allows {limit} MiB")
        })
    }
}

/// Finds the limit. `stated` is the setting, `machine` what a system call says of the machine, and `read`
/// returns the text of a file. `None`: nothing states a limit.
pub fn limit(
    stated: Option<usize>,
    machine: Option<usize>,
    read: impl Fn(&Path) -> Option<String>,
) -> Option<Limit> {
    let stated = stated.map(|bytes| Limit {
        bytes,
        source: SETTING.into(),
    });
    let text = |path: &str| read(Path::new(path)).unwrap_or_default();
    // Containers can have their own file. macOS has none, and systemd's `ProcSubset=pid` hides it.
    let in_file = mem_total(&text(MEMINFO)).map(|bytes| (bytes, MEMINFO));
    let machine = in_file.or(machine.map(|bytes| (bytes, MACHINE)));
    let machine = machine.map(|(bytes, source)| Limit {
        bytes,
        source: source.into(),
    });
    let files = limit_files(&text("/proc/self/cgroup"), &text("/proc/self/mountinfo"));
    let of_cgroups = files.into_iter().filter_map(|source| {
        let text = read(&source)?;
        let mut lines = text.lines();
        let inherited = lines.find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
        // No limit is `max` in version 2, and a number near 2^63 in version 1.
        let bytes: u64 = inherited.unwrap_or(&text).trim().parse().ok()?;
        let bytes = usize::try_from(bytes).ok().filter(|_| bytes < 1 << 62)?;
        Some(Limit { bytes, source })
    });
    let all = stated.into_iter().chain(machine).chain(of_cgroups);
    all.min_by_key(|limit| limit.bytes)
}

fn mem_total(meminfo: &str) -> Option<usize> {
    let mut lines = meminfo.lines();
    let value = lines.find_map(|line| line.strip_prefix("MemTotal:"))?;
    values::bytes(value).ok()
}

/// The files with the memory limits of the process's cgroups and their visible ancestors, the
/// nearest first. Takes the texts of `/proc/self/cgroup` and `/proc/self/mountinfo`.
pub fn limit_files(cgroups: &str, mountinfo: &str) -> Vec<PathBuf> {
    let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
    let of_mount = |line: &str| {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut mount = mount.split(' ').skip(3).map(unescape);
        let (root, point) = (mount.next()?, PathBuf::from(mount.next()?));
        let (is_v2, files) = match file_system.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => (true, FILES_V2),
            ["cgroup", _, options] if has_memory(options) => (false, FILES_V1),
            _ => return None,
        };
        let path = cgroups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let is_match = (is_v2 && controllers.is_empty()) || (!is_v2 && has_memory(controllers));
            is_match.then_some(Path::new(path))
        })?;
        // If the path is not below the root, the container has mounted its own cgroup.
        let below = path.strip_prefix(root).ok();
        let below = below.filter(|below| !below.starts_with(".."));
        let ancestors = below.unwrap_or(Path::new("")).ancestors();
        Some(Vec::from_iter(ancestors.flat_map(|cgroup| {
            files.map(|file| point.join(cgroup).join(file))
        })))
    };
    mountinfo.lines().filter_map(of_mount).flatten().collect()
}

/// Decodes a path of `mountinfo`. Names of systemd units contain backslashes.
fn unescape(path: &str) -> String {
    path.replace("\\040", " ").replace("\\134", "\\")
}

/// Parses a budget or a limit. Unlike other sizes, it is rounded down to whole bytes, as in `1.3GB`.
pub fn parse_budget(text: &str) -> Result<usize, String> {
    let rounded = || {
        let (number, unit) = text.split_at(text.find(char::is_alphabetic)?);
        let number: f64 = number.trim().parse().ok().filter(|number| *number > 0.0)?;
        let unit: usize = values::bytes(&format!("1{unit}")).ok()?;
        Some(((number * unit as f64) as usize).max(1))
    };
    match values::bytes(text).ok().or_else(rounded) {
        Some(bytes @ (0 | BUDGET_MIN..)) if i64::try_from(bytes).is_ok() => Ok(bytes),
        _ => {
            Err("expected a size of at least 16MiB, such as 512MiB or 1.5GB, or 0 for none".into())
        }
    }
}

/// The default budget of a node that has a process of its own, and its reason. The rest is room for
/// a failover.
pub fn node_budget(limit: &Limit) -> (usize, &'static str) {
    (
        (limit.bytes / 2).max(BUDGET_MIN),
        "half of the memory limit",
    )
}

/// The default budget of a node that shares its process with a gateway, and its reason. Without a
/// cgroup limit, such a server usually shares its machine with an application and a database.
pub fn combined_budget(limit: &Limit) -> (usize, &'static str) {
    let third = (limit.bytes / 3).max(BUDGET_MIN);
    let is_of_machine = [MEMINFO, MACHINE].map(Path::new).contains(&&*limit.source);
    if is_of_machine && third > SHARED_MACHINE_BUDGET_MAX {
        (
            SHARED_MACHINE_BUDGET_MAX,
            "the default without a cgroup limit",
        )
    } else {
        (third, "a third of the memory limit")
    }
}

/// The memory that is left for a gateway. `budget`: that of a node in the same process, which
/// takes half as much again for its links, its webhooks and the allocator.
pub fn left_for_gateway(limit: usize, budget: usize) -> usize {
    let taken = budget.saturating_add(budget / 2 + BASE_BYTES);
    limit.saturating_sub(taken).max(limit / 8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pressure_begins_above_nine_tenths() {
        let limit = Limit {
            bytes: 100 * MIB,
            source: MEMINFO.into(),
        };
        assert_eq!(limit.pressure(90 * MIB), None);
        assert_eq!(
            limit.pressure(91 * MIB).as_deref(),
            Some("it uses 91 of 100 MiB")
        );
    }

    const V2: &str = "30 25 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw,nsdelegate";

    /// The limit in MiB with its source, on a machine of 8 GiB.
    fn found(cgroups: &str, mounts: &str, files: &[(&str, &str)]) -> (usize, String) {
        let machine = [
            ("/proc/meminfo", "MemTotal:  8388608 kB\nMemFree: 1 kB\n"),
            ("/proc/self/cgroup", cgroups),
            ("/proc/self/mountinfo", mounts),
        ];
        let read = |path: &Path| {
            let mut all = machine.iter().chain(files);
            let file = all.find(|(name, _)| Path::new(name) == path);
            file.map(|(_, text)| (*text).to_owned())
        };
        let Limit { bytes, source } = limit(None, Some(1), read).unwrap();
        (bytes / MIB, source.display().to_string())
    }

    #[test]
    fn the_lowest_limit_of_machine_and_ancestors_counts() {
        let files = [
            ("/sys/fs/cgroup/a/b/c/memory.max", "max\n"),
            ("/sys/fs/cgroup/a/b/memory.max", "536870912\n"),
            ("/sys/fs/cgroup/a/memory.max", "268435456\n"),
            ("/sys/fs/cgroup/large/memory.max", "17179869184\n"),
        ];
        assert_eq!(found("0::/a/b/c\n", V2, &files), (256, files[2].0.into()));
        let machine = (8_192, "/proc/meminfo".into());
        assert_eq!(found("0::/large\n", V2, &files), machine);
        assert_eq!(found("", "", &[]), machine);
        assert_eq!(limit(None, None, |_| None), None);
        assert_eq!(
            limit(None, Some(1), |_| None).unwrap().source,
            Path::new(MACHINE)
        );
    }

    #[test]
    fn the_limit_at_which_the_kernel_throttles_counts() {
        let files = [
            ("/sys/fs/cgroup/a/memory.max", "1073741824\n"),
            ("/sys/fs/cgroup/a/memory.high", "536870912\n"),
        ];
        assert_eq!(found("0::/a\n", V2, &files), (512, files[1].0.into()));
    }

    #[test]
    fn version_1_shows_the_limit_of_a_hidden_ancestor() {
        let mount = "2 0 0:2 /ecs/task/own /cg ro - cgroup cgroup rw,memory";
        let stat = "cache 4096\nhierarchical_memory_limit 536870912\nhierarchical_memsw_limit 1\n";
        let files = [
            ("/cg/memory.limit_in_bytes", "9223372036854771712\n"),
            ("/cg/memory.stat", stat),
        ];
        let found = found("4:memory:/ecs/task/own\n", mount, &files);
        assert_eq!(found, (512, files[1].0.into()));
    }

    #[test]
    fn a_stated_limit_counts_unless_a_lower_one_is_found() {
        let read = |path: &Path| (path == Path::new(MEMINFO)).then(|| "MemTotal: 4 GB".to_owned());
        let source = |mib| limit(Some(mib * MIB), None, read).unwrap().source;
        assert_eq!(
            [512, 5_000].map(source),
            [SETTING, MEMINFO].map(PathBuf::from)
        );
    }

    #[test]
    fn a_limit_falls_short_below_nine_tenths() {
        let limit = Limit {
            bytes: 90 * MIB,
            source: "memory.max".into(),
        };
        assert_eq!(limit.shortfall(100 * MIB), None);
        assert_eq!(
            limit.shortfall(101 * MIB).as_deref(),
            Some("it was sized for 101 MiB, and memory.max now allows 90 MiB")
        );
    }

    #[test]
    fn a_container_finds_its_limit_at_the_root_of_its_mount() {
        let file = [("/sys/fs/cgroup/memory.max", "268435456\n")];
        for cgroups in ["0::/\n", "0::/../../other\n", "0::/docker/abc\n"] {
            assert_eq!(found(cgroups, V2, &file).0, 256, "{cgroups}");
        }
        let mounts = "1 0 0:1 /u\\134x2d1 /cg/cpu ro - cgroup cgroup rw,cpu\n\
                      2 0 0:2 /u\\134x2d1 /cg/memory ro - cgroup cgroup rw,memory\n";
        let files = [
            ("/cg/memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("/cg/memory/app/memory.limit_in_bytes", "134217728\n"),
        ];
        let cgroups = "5:cpu:/other\n4:memory:/u\\x2d1/app\n0::/\n";
        assert_eq!(found(cgroups, mounts, &files), (128, files[1].0.into()));
    }

    #[test]
    fn budgets_are_read_as_people_type_them() {
        for text in ["512MiB", "512M", "512Mi", "512 mb", "0.5Gi", "536870912"] {
            assert_eq!(parse_budget(text), Ok(512 * MIB), "{text}");
        }
        assert_eq!(parse_budget("1.5GB"), Ok(1_536 * MIB));
        assert_eq!(parse_budget("1.3G"), Ok(1_395_864_371));
        assert_eq!(parse_budget("1TiB"), Ok(MIB * MIB));
        assert_eq!(parse_budget("0"), Ok(0));
        for text in ["512", "15MiB", "0.1b", "-1G", "50%", "much", "1.5"] {
            assert!(parse_budget(text).unwrap_err().contains("16MiB"), "{text}");
        }
    }

    #[test]
    fn default_budgets_follow_the_limit_and_its_source() {
        let budgets = |mib: usize, source: &str| {
            let (bytes, source) = (mib * MIB, source.into());
            let limit = Limit { bytes, source };
            [node_budget(&limit).0 / MIB, combined_budget(&limit).0 / MIB]
        };
        assert_eq!(budgets(24, "memory.max"), [16, 16]);
        assert_eq!(budgets(6_000, "memory.max"), [3_000, 2_000]);
        assert_eq!(budgets(6_000, MEMINFO), [3_000, 1_024]);
        assert_eq!(budgets(6_000, MACHINE), [3_000, 1_024]);
        assert_eq!(budgets(600, MEMINFO), [300, 200]);
    }

    #[test]
    fn a_gateway_gets_what_the_budget_leaves() {
        let limit = 384 * MIB;
        let left = [0, 128 * MIB, limit].map(|budget| left_for_gateway(limit, budget) / MIB);
        assert_eq!(left, [352, 160, 48]);
    }
}
