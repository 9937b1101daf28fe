//! Parses an strace log into the ordered file operations and output of a process.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::syscall::{self, Syscall, TraceLine, UnfinishedCalls};

/// The system calls that modify or sync files and directories, or send output.
const TRACED_SYSCALLS: &str = "openat,open,creat,close,fcntl,dup,dup2,dup3,lseek,write,writev,pwrite64,pwritev,pwritev2,ftruncate,truncate,\
                     fallocate,rename,renameat,renameat2,link,linkat,unlink,unlinkat,rmdir,mkdir,mkdirat,fsync,fdatasync,\
                     sendto,sendmsg";

/// An open file description, which several file descriptors may share.
pub type OpenFile = usize;

/// A file operation or output. `begin` and `end` are positions in the sequence of all call entries and exits.
#[derive(Debug, Clone)]
pub struct TracedOperation {
    pub begin: usize,
    /// `None` if the process exited during the call.
    pub end: Option<usize>,
    pub kind: OperationKind,
}

#[derive(Debug, Clone)]
pub enum OperationKind {
    Open {
        file: OpenFile,
        path: PathBuf,
        creates: bool,
        truncates: bool,
        appends: bool,
    },
    Write {
        file: OpenFile,
        at: WriteOffset,
        bytes: Vec<u8>,
    },
    SetLength {
        file: OpenFile,
        length: u64,
    },
    Seek {
        file: OpenFile,
        to: u64,
    },
    Sync {
        file: OpenFile,
    },
    MakeDir(PathBuf),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
    /// Output to standard output or to a connection.
    Send {
        to: String,
        bytes: Vec<u8>,
    },
}

#[derive(Debug, Clone, Copy)]
pub enum WriteOffset {
    /// At the current file offset.
    Current,
    Absolute(u64),
}

/// The command prefix that traces a process. With `-D`, the spawned child is the tracee rather than strace.
pub fn strace_command(trace: &Path) -> Vec<String> {
    let command =
        ["strace", "-D", "-f", "--seccomp-bpf", "-yy", "-xx", "-s", "100000000", "-e", "signal=none"];
    let mut command: Vec<String> = command.map(str::to_owned).to_vec();
    command.extend([
        "-e".to_owned(),
        format!("trace={TRACED_SYSCALLS}"),
        "-o".to_owned(),
        trace.display().to_string(),
    ]);
    command
}

/// Returns every position just after an operation started or finished.
pub fn crash_points(operations: &[TracedOperation]) -> Vec<usize> {
    let boundaries =
        |operation: &TracedOperation| [Some(operation.begin + 1), operation.end.map(|end| end + 1)];
    let mut positions: Vec<usize> = operations.iter().flat_map(boundaries).flatten().collect();
    positions.sort_unstable();
    positions.dedup();
    positions
}

/// Checks that this machine can trace a process.
pub fn check_available() -> Result<(), String> {
    let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
    let command = strace_command(&dir.path().join("trace"));
    let output = Command::new(&command[0]).args(&command[1..]).arg("true").output();
    let output = output.map_err(|error| format!("strace: {error}; install it"))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(format!("strace: {}", String::from_utf8_lossy(&output.stderr).trim()))
    }
}

/// Reads the traces of several processes that ran sequentially.
pub fn read(traces: &[PathBuf]) -> Vec<TracedOperation> {
    let mut parser = TraceParser::default();
    for trace in traces {
        parser.descriptors.clear();
        parser.unfinished = UnfinishedCalls::default();
        let text = fs::read_to_string(trace).unwrap_or_else(|error| panic!("{}: {error}", trace.display()));
        text.lines().filter_map(syscall::parse).for_each(|(thread, line)| parser.process_line(thread, line));
    }
    parser.operations
}

#[derive(Default)]
struct TraceParser {
    /// The number of call entries and exits seen so far.
    position: usize,
    operations: Vec<TracedOperation>,
    descriptors: HashMap<i32, OpenFile>,
    open_files: usize,
    unfinished: UnfinishedCalls,
    /// Unfinished calls that cannot be interpreted without their result, such as the descriptor from `open`.
    pending: HashMap<usize, Syscall>,
}

impl TraceParser {
    fn process_line(&mut self, thread: syscall::TraceThreadId, line: TraceLine) {
        self.position += 1;
        match line {
            // Another thread can get the same descriptor before `close` returns.
            TraceLine::Unfinished(call) | TraceLine::Complete(call, _) if call.name == "close" => {
                self.descriptors.remove(&call.fd(0).expect("a descriptor"));
            }
            TraceLine::Unfinished(call) => {
                self.unfinished.begin(thread, self.position);
                // A write may take effect even if the process exits before it returns.
                if let Some(kind) = self.parse_write(&call, None) {
                    self.operations.push(TracedOperation { begin: self.position, end: None, kind });
                } else {
                    self.pending.insert(self.position, call);
                }
            }
            TraceLine::Resumed(returned) => {
                let Some(begin) = self.unfinished.end(thread) else { return };
                self.finish_call(begin, returned);
            }
            TraceLine::Complete(call, returned) => {
                let begin = self.position;
                self.position += 1;
                if let Some(kind) = returned.and_then(|returned| self.kind(&call, returned)) {
                    self.operations.push(TracedOperation { begin, end: Some(self.position), kind });
                }
            }
        }
    }

    fn finish_call(&mut self, begin: usize, returned: Option<i64>) {
        if let Some(call) = self.pending.remove(&begin) {
            if let Some(kind) = returned.and_then(|returned| self.kind(&call, returned)) {
                self.operations.push(TracedOperation { begin, end: Some(self.position), kind });
            }
            return;
        }
        let operation =
            self.operations.iter_mut().rev().find(|operation| operation.begin == begin).expect("call entry");
        operation.end = Some(self.position);
        if let (OperationKind::Write { bytes, .. }, Some(returned)) = (&mut operation.kind, returned) {
            bytes.truncate(usize::try_from(returned).expect("a length"));
        }
    }

    fn kind(&mut self, call: &Syscall, returned: i64) -> Option<OperationKind> {
        let descriptor = i32::try_from(returned).ok();
        match call.name.as_str() {
            "openat" => self.record_open(path(call, 0)?, |flag| call.has_flag(2, flag), descriptor?),
            "open" => {
                self.record_open(PathBuf::from(call.text(0)?), |flag| call.has_flag(1, flag), descriptor?)
            }
            "fcntl" if call.has_flag(1, "F_DUPFD_CLOEXEC") || call.has_flag(1, "F_DUPFD") => {
                let file = self.descriptors.get(&call.fd(0)?).copied();
                self.descriptors.extend(file.map(|file| (descriptor.expect("a descriptor"), file)));
                None
            }
            "lseek" => {
                Some(OperationKind::Seek { file: self.file(call)?, to: u64::try_from(returned).ok()? })
            }
            "fsync" | "fdatasync" => {
                // Ignoring the call would look like data loss in the traced process.
                let file =
                    self.file(call).unwrap_or_else(|| panic!("sync of an unknown descriptor: {call:?}"));
                Some(OperationKind::Sync { file })
            }
            "ftruncate" => Some(OperationKind::SetLength { file: self.file(call)?, length: call.number(1)? }),
            "mkdir" => Some(OperationKind::MakeDir(PathBuf::from(call.text(0)?))),
            "rename" => {
                Some(OperationKind::Rename(PathBuf::from(call.text(0)?), PathBuf::from(call.text(1)?)))
            }
            "unlink" | "rmdir" => Some(OperationKind::Remove(PathBuf::from(call.text(0)?))),
            "unlinkat" => Some(OperationKind::Remove(path(call, 0)?)),
            "fcntl" => None,
            _ => {
                self.parse_write(call, Some(returned)).or_else(|| panic!("unsupported system call {call:?}"))
            }
        }
    }

    fn record_open(
        &mut self,
        path: PathBuf,
        has_flag: impl Fn(&str) -> bool,
        descriptor: i32,
    ) -> Option<OperationKind> {
        let file = self.open_files;
        self.open_files += 1;
        self.descriptors.insert(descriptor, file);
        let (creates, truncates, appends) = (has_flag("O_CREAT"), has_flag("O_TRUNC"), has_flag("O_APPEND"));
        Some(OperationKind::Open { file, path, creates, truncates, appends })
    }

    /// Interprets a write or send call, which is determined by its arguments alone.
    fn parse_write(&self, call: &Syscall, returned: Option<i64>) -> Option<OperationKind> {
        let at = match call.name.as_str() {
            "write" | "writev" | "sendto" | "sendmsg" => WriteOffset::Current,
            "pwrite64" => WriteOffset::Absolute(call.number(3)?),
            _ => return None,
        };
        let mut bytes = call.bytes();
        bytes.truncate(returned.map_or(usize::MAX, |returned| usize::try_from(returned).expect("a length")));
        match self.file(call) {
            Some(file) => Some(OperationKind::Write { file, at, bytes }),
            None => Some(OperationKind::Send { to: call.target(0).unwrap_or_default(), bytes }),
        }
    }

    fn file(&self, call: &Syscall) -> Option<OpenFile> {
        self.descriptors.get(&call.fd(0)?).copied()
    }
}

/// Resolves the path that follows the directory descriptor in argument `index`, as in `openat`.
fn path(call: &Syscall, index: usize) -> Option<PathBuf> {
    Some(Path::new(&call.target(index)?).join(call.text(index + 1)?))
}

#[test]
fn descriptor_can_be_reused_before_close_returns() {
    let lines = [
        r#"1  openat(AT_FDCWD<\x2f>, "\x61", O_RDONLY) = 7<\x2f\x61>"#,
        r"1  close(7<\x2f\x61> <unfinished ...>",
        r#"2  openat(AT_FDCWD<\x2f>, "\x62", O_RDONLY) = 7<\x2f\x62>"#,
        r"1  <... close resumed>) = 0",
        r"2  fsync(7<\x2f\x62>) = 0",
    ];
    let trace = tempfile::NamedTempFile::new().unwrap();
    fs::write(&trace, lines.join("\n")).unwrap();

    let operations = read(&[trace.path().to_owned()]);

    assert!(matches!(operations.last().unwrap().kind, OperationKind::Sync { file: 1 }), "{operations:?}");
}
