use std::fs;

use futures_util::FutureExt;

use super::*;

const RECORDS: [u8; 100] = [7; 100];

/// A writer whose only segment is read-only and durable up to `end`.
fn without_disk(dir: &Path, end: u64) -> (Writer, DiskFailures) {
    let path = dir.join(file_name(0));
    fs::write(&path, RECORDS).unwrap();
    let (files, failures) = (OpenFiles::default(), DiskFailures::default());
    files.add(0, Arc::new(File::open(path).unwrap()));
    let writer = Writer::start(dir, files, end, failures.clone(), Histogram::of_seconds()).unwrap();
    (writer, failures)
}

async fn write(writer: &Writer) -> io::Result<()> {
    let (answer, done) = oneshot::channel();
    writer.add(|waiting| waiting.bytes.extend(RECORDS));
    writer.sync(Answer::Task(answer), Vec::new());
    done.await.unwrap()
}

#[tokio::test]
async fn nothing_is_written_after_a_failure_and_what_was_not_synced_is_cut_off() {
    let dir = tempfile::tempdir().unwrap();
    let (writer, failures) = without_disk(dir.path(), 60);
    write(&writer).await.unwrap_err();
    let reason = failures.reason(DiskPart::Log).unwrap();
    assert!(reason.contains("the log cannot be written"), "{reason}");
    assert_eq!(write(&writer).await.unwrap_err().to_string(), reason);
    assert_eq!(writer.synced(), 60);
    drop(writer);
    assert_eq!(fs::read(dir.path().join(file_name(0))).unwrap(), RECORDS[..60]);
}

#[tokio::test]
async fn records_wait_while_many_wait_for_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let files = OpenFiles::default();
    files.add(0, Arc::new(tempfile::tempfile().unwrap()));
    let writer =
        Writer::start(dir.path(), files, 0, DiskFailures::default(), Histogram::of_seconds()).unwrap();
    writer.has_room().await;
    writer.add(|waiting| waiting.bytes.resize(MOST_WAITING_BYTES, 7));
    let mut waits = Box::pin(writer.has_room());
    assert!((&mut waits).now_or_never().is_none());
    write(&writer).await.unwrap();
    waits.await;
}

#[test]
fn what_was_not_synced_is_cut_off_in_every_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = |begin: u64| dir.path().join(file_name(begin));
    for (end, lengths) in [(250, [100, 100, 50]), (200, [100, 100, 0]), (120, [100, 20, 0]), (0, [0, 0, 0])] {
        for begin in [0, 100, 200] {
            fs::write(file(begin), RECORDS).unwrap();
        }
        cut_off_from(dir.path(), end).unwrap();
        let found = [0, 100, 200].map(|begin| fs::metadata(file(begin)).unwrap().len());
        assert_eq!(found, lengths, "truncated from offset {end}");
    }
}
