use std::fs;

use futures_util::FutureExt;

use super::*;

const MAX_PENDING_BYTES: usize = 32 << 20;

const RECORDS: [u8; 100] = [7; 100];

/// A writer whose only segment is read-only and durable up to `end`.
fn read_only_writer(dir: &Path, end: u64) -> (LogWriter, DiskFailures) {
    let path = dir.join(file_name(0));
    fs::write(&path, RECORDS).unwrap();
    let (files, failures) = (OpenSegments::default(), DiskFailures::default());
    files.add(0, Arc::new(File::open(path).unwrap()));
    let writer = LogWriter::start(dir, files, end, failures.clone(), Histogram::for_durations()).unwrap();
    (writer, failures)
}

async fn write(writer: &LogWriter) -> io::Result<()> {
    let (done_tx, done) = oneshot::channel();
    writer.add(|pending| pending.bytes.extend(RECORDS));
    writer.sync(SyncReply::Task(done_tx), Vec::new());
    done.await.unwrap()
}

#[tokio::test]
async fn failure_stops_writes_and_truncates_unsynced_data() {
    let dir = tempfile::tempdir().unwrap();
    let (writer, failures) = read_only_writer(dir.path(), 60);
    write(&writer).await.unwrap_err();
    let reason = failures.reason(DiskPart::Log).unwrap();
    assert!(reason.contains("the log cannot be written"), "{reason}");
    assert_eq!(write(&writer).await.unwrap_err().to_string(), reason);
    assert_eq!(writer.synced(), 60);
    drop(writer);
    assert_eq!(fs::read(dir.path().join(file_name(0))).unwrap(), RECORDS[..60]);
}

#[tokio::test]
async fn full_buffer_applies_backpressure() {
    let dir = tempfile::tempdir().unwrap();
    let files = OpenSegments::default();
    files.add(0, Arc::new(tempfile::tempfile().unwrap()));
    let writer =
        LogWriter::start(dir.path(), files, 0, DiskFailures::default(), Histogram::for_durations()).unwrap();
    writer.wait_for_capacity(MAX_PENDING_BYTES).await;
    writer.add(|pending| pending.bytes.resize(MAX_PENDING_BYTES, 7));
    let mut capacity = Box::pin(writer.wait_for_capacity(MAX_PENDING_BYTES));
    assert!((&mut capacity).now_or_never().is_none());
    write(&writer).await.unwrap();
    capacity.await;
}

#[test]
fn truncation_spans_segments() {
    let dir = tempfile::tempdir().unwrap();
    let file = |start: u64| dir.path().join(file_name(start));
    for (end, lengths) in [(250, [100, 100, 50]), (200, [100, 100, 0]), (120, [100, 20, 0]), (0, [0, 0, 0])] {
        for start in [0, 100, 200] {
            fs::write(file(start), RECORDS).unwrap();
        }
        truncate_from(dir.path(), end).unwrap();
        let actual = [0, 100, 200].map(|start| fs::metadata(file(start)).unwrap().len());
        assert_eq!(actual, lengths, "truncated from offset {end}");
    }
}
