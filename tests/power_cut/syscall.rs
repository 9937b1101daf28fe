//! Parses one line of strace output: a complete, unfinished or resumed system call.

use std::collections::HashMap;

pub type TraceThreadId = u32;

#[derive(Debug, PartialEq, Eq)]
pub enum TraceLine {
    Complete(Syscall, Option<i64>),
    Unfinished(Syscall),
    Resumed(Option<i64>),
}

/// A system call and its arguments. Strings are hex-escaped (`strace -xx`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Syscall {
    pub name: String,
    args: Vec<String>,
}

/// Parses a line. Returns `None` for signal and exit lines.
pub fn parse(line: &str) -> Option<(TraceThreadId, TraceLine)> {
    let (thread, rest) = line.split_once(' ')?;
    let thread = thread.parse().ok()?;
    let rest = rest.trim_start();
    if rest.starts_with("+++") || rest.starts_with("---") {
        return None;
    }
    if let Some(resumed) = rest.strip_prefix("<... ") {
        return Some((thread, TraceLine::Resumed(returned(resumed))));
    }
    let (name, args) = rest.split_once('(')?;
    let call = |args: &str| Syscall { name: name.to_owned(), args: split(args) };
    if let Some(args) = args.strip_suffix(" <unfinished ...>") {
        return Some((thread, TraceLine::Unfinished(call(args))));
    }
    let (args, _) = args.rsplit_once(" = ")?;
    let args = args.trim_end().strip_suffix(')')?;
    Some((thread, TraceLine::Complete(call(args), returned(rest))))
}

/// Parses a call's return value. Returns `None` if the call failed or the process exited.
fn returned(text: &str) -> Option<i64> {
    let (_, returned) = text.rsplit_once(" = ")?;
    let digits = returned.split(['<', ' ']).next()?;
    digits.parse().ok().filter(|returned| *returned >= 0)
}

/// Splits arguments at top-level commas. Strings are hex-escaped, so they contain none.
fn split(args: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    let (mut depth, mut previous) = (0, ' ');
    for character in args.chars() {
        match character {
            '[' | '{' | '<' | '(' => depth += 1,
            // The `->` between a connection's endpoints is not a closing bracket.
            '>' if previous == '-' => {}
            ']' | '}' | '>' | ')' => depth -= 1,
            _ => {}
        }
        previous = character;
        match (character, depth) {
            (',', 0) => parts.push(String::new()),
            (' ', 0) => {}
            _ => parts.last_mut().expect("parts starts non-empty").push(character),
        }
    }
    parts
}

impl Syscall {
    /// The file descriptor in argument `index`, or `None` for `AT_FDCWD`.
    pub fn fd(&self, index: usize) -> Option<i32> {
        self.args.get(index)?.split('<').next()?.parse().ok()
    }

    /// The path or connection that strace prints for the file descriptor in argument `index`.
    pub fn target(&self, index: usize) -> Option<String> {
        let (_, target) = self.args.get(index)?.split_once('<')?;
        Some(decode_string(target.strip_suffix('>')?))
    }

    pub fn number(&self, index: usize) -> Option<u64> {
        self.args.get(index)?.parse().ok()
    }

    pub fn text(&self, index: usize) -> Option<String> {
        Some(decode_string(self.args.get(index)?.trim_matches('"')))
    }

    pub fn has_flag(&self, index: usize, flag: &str) -> bool {
        self.args.get(index).is_some_and(|flags| flags.split('|').any(|it| it == flag))
    }

    /// The bytes of all buffers that the call writes.
    pub fn bytes(&self) -> Vec<u8> {
        let texts = self.args.iter().skip(1).flat_map(|arg| arg.split('"').skip(1).step_by(2));
        texts.flat_map(unhex).collect()
    }
}

fn decode_string(text: &str) -> String {
    if text.starts_with("\\x") { String::from_utf8_lossy(&unhex(text)).into_owned() } else { text.to_owned() }
}

fn unhex(text: &str) -> Vec<u8> {
    let digits = text.split("\\x").skip(1);
    digits.filter_map(|digits| u8::from_str_radix(digits.get(..2)?, 16).ok()).collect()
}

/// Matches resumed calls with their unfinished lines.
#[derive(Default)]
pub struct UnfinishedCalls(HashMap<TraceThreadId, usize>);

impl UnfinishedCalls {
    pub fn begin(&mut self, thread: TraceThreadId, position: usize) {
        self.0.insert(thread, position);
    }

    pub fn end(&mut self, thread: TraceThreadId) -> Option<usize> {
        self.0.remove(&thread)
    }
}

#[test]
fn parses_strace_lines() {
    let complete = r#"12  pwrite64(7<\x2f\x64\x62>, "\x61\x62", 2, 512) = 2"#;
    let Some((12, TraceLine::Complete(call, Some(2)))) = parse(complete) else {
        panic!("{:?}", parse(complete))
    };
    assert_eq!(
        (call.name.as_str(), call.fd(0), call.target(0)),
        ("pwrite64", Some(7), Some("/db".to_owned()))
    );
    assert_eq!((call.bytes(), call.number(3)), (b"ab".to_vec(), Some(512)));

    let begin = r#"3     writev(9<\x2f\x61>, [{iov_base="\x61", iov_len=1}, {iov_base="\x62\x63", iov_len=2}], 2 <unfinished ...>"#;
    let Some((3, TraceLine::Unfinished(call))) = parse(begin) else { panic!("{:?}", parse(begin)) };
    assert_eq!((call.fd(0), call.bytes()), (Some(9), b"abc".to_vec()));
    assert_eq!(parse("3     <... writev resumed>)            = 3"), Some((3, TraceLine::Resumed(Some(3)))));

    let socket_write =
        r#"5  writev(16<TCP:[127.0.0.1:1->127.0.0.1:2]>, [{iov_base="\x61", iov_len=1}], 1) = 1"#;
    let Some((5, TraceLine::Complete(call, Some(1)))) = parse(socket_write) else {
        panic!("{:?}", parse(socket_write))
    };
    assert_eq!(
        (call.target(0), call.bytes()),
        (Some("TCP:[127.0.0.1:1->127.0.0.1:2]".to_owned()), b"a".to_vec())
    );

    let open = r#"4  openat(AT_FDCWD<\x2f>, "\x2f\x61", O_WRONLY|O_CREAT|O_CLOEXEC, 0666) = -1 ENOENT (No such file)"#;
    let Some((4, TraceLine::Complete(call, None))) = parse(open) else { panic!("{:?}", parse(open)) };
    assert_eq!((call.fd(0), call.text(1)), (None, Some("/a".to_owned())));
    assert!(call.has_flag(2, "O_CREAT") && !call.has_flag(2, "O_TRUNC"));
    assert_eq!(parse("4  +++ killed by SIGABRT +++"), None);
}
