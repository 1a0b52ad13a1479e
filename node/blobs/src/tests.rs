//! The contract of every store, and how each reports failures.

mod configuration;

use super::*;
use atelier_ports::blobs::{BLOB_PIECE_BYTES, BlobError, BlobFault, MemoryBlobs};
use atelier_testing::Minio;
use atelier_testing::disk::{Disk, with_own_mounts};
use bytes::Bytes;
use futures_util::future::join_all;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

async fn names(store: &dyn BlobStore, directory: &str) -> Vec<String> {
    let listed = store.list(directory).await.expect("listed");
    listed.into_iter().map(|object| object.name).collect()
}

async fn check_contract(store: &dyn BlobStore) {
    assert_eq!(store.list("").await, Ok(vec![]));
    assert_eq!(store.get("a/missing").await, Ok(None));
    assert_eq!(store.delete("a/missing").await, Ok(()));

    let all = ["a-b", "a/1", "a/10/x", "a/2", "ab/c", "c@1/%2F %E4+&=?#*~<'\\\"/0.png"];
    for name in all.into_iter().rev() {
        store.put(name, "earlier".into()).await.expect(name);
        store.put(name, name.into()).await.expect(name);
        assert_eq!(store.get(name).await, Ok(Some(name.into())));
    }
    assert_eq!(names(store, "").await, all);
    assert_eq!(names(store, "a").await, all[1..4], "only whole segments match");
    assert_eq!(names(store, "c@1/%2F %E4+&=?#*~<'\\\"").await, all[5..]);
    check_pages(store, &all).await;
    assert_eq!(store.folders("").await.expect("listed"), ["a", "ab", "c@1"]);
    assert_eq!(store.folders("a").await.expect("listed"), ["10"]);
    assert_eq!(store.list("a/1").await, Ok(vec![]), "an object is not a directory");
    assert_eq!(store.get("a").await, Ok(None), "a directory is not an object");
    assert_eq!(store.delete("a").await, Ok(()));

    let piece = Bytes::from((0..251).collect::<Vec<u8>>().repeat(BLOB_PIECE_BYTES / 251));
    for bytes in [Bytes::new(), piece] {
        store.put("size/0", bytes.clone()).await.expect("stored");
        assert!(store.get("size/0").await == Ok(Some(bytes.clone())));
        assert_eq!(store.list("size").await.expect("listed")[0].bytes, bytes.len() as u64);
    }

    let writers = (0..8).map(|writer| async move {
        let name = format!("shared/folder/{writer}");
        for _ in 0..5 {
            store.put(&name, "x".into()).await.expect("stored beside deletes");
            store.delete(&name).await.expect("deleted beside puts");
        }
    });
    join_all(writers).await;

    for name in all.into_iter().chain(["size/0"]) {
        store.delete(name).await.expect(name);
        assert_eq!(store.get(name).await, Ok(None));
    }
    assert_eq!(store.list("").await, Ok(vec![]));
}

/// A copy is independent of its source, and a tag changes only with its own object.
async fn check_copies(store: &dyn BlobStore) {
    let (from, to) = ("c@1/%2F +&=?#/from", "d@2/%2F +&=?#/to");
    store.put(from, "first".into()).await.expect("stored");
    let before = store.list_tags("c@1").await.expect("listed");
    assert_eq!(Vec::from_iter(before.keys()), [from]);

    store.copy(from, to).await.expect("copied");
    assert_eq!(store.list_tags("c@1").await, Ok(before.clone()));
    let of_copy = store.list_tags("d@2").await.expect("listed");

    store.put(from, "second".into()).await.expect("replaced");
    assert_ne!(store.list_tags("c@1").await, Ok(before));
    store.delete(from).await.expect("deleted");
    assert_eq!(store.get(to).await, Ok(Some("first".into())));
    assert_eq!(store.list_tags("d@2").await, Ok(of_copy));

    for source in [from, "../d@2"] {
        store.copy(source, "other").await.expect_err(source);
    }
    assert_eq!(store.get("other").await, Ok(None));
}

#[tokio::test]
async fn a_directory_copies_by_a_link_and_its_tags_show_a_write() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let store = DirectoryBlobs::new(root.path());
    check_copies(&store).await;

    store.put("a/1", "abc".into()).await.expect("stored");
    store.copy("a/1", "b/1").await.expect("copied");
    let file = fs::File::open(root.path().join("a/1")).expect("it exists");
    assert_eq!(file.metadata().expect("it exists").nlink(), 2);

    file.set_modified(std::time::UNIX_EPOCH).expect("aged");
    let before = store.list_tags("b").await;
    fs::write(root.path().join("a/1"), "abd").expect("damaged");
    assert_ne!(store.list_tags("b").await, before);
}

#[tokio::test]
async fn minio_copies_and_its_tags_show_a_change_of_the_same_size() {
    let Some(minio) = Minio::start() else { return };
    let store = open_within(&settings_of(&minio), Duration::from_secs(5));
    check_copies(&*store).await;

    store.put("a/1", "abc".into()).await.expect("stored");
    let before = store.list_tags("a").await;
    store.put("a/1", "abd".into()).await.expect("replaced");
    assert_ne!(store.list_tags("a").await, before);
}

#[tokio::test]
async fn minio_does_not_copy_an_object_that_is_damaged_on_its_disk() {
    let Some(minio) = Minio::start() else { return };
    let store = open_within(&settings_of(&minio), Duration::from_secs(5));
    store.put("large", vec![7; 2 << 20].into()).await.expect("stored");

    let folders = fs::read_dir(minio.data_directory().join("atelier/team/one/large"));
    let mut parts = folders.expect("it exists").flatten().map(|it| it.path().join("part.1"));
    let part = parts.find(|part| part.is_file()).expect("the object's data");
    let mut bytes = fs::read(&part).expect("read");
    bytes[1 << 19] ^= 1;
    fs::write(&part, bytes).expect("damaged");

    store.copy("large", "copy").await.expect_err("its checksum differs");
}

#[tokio::test]
async fn a_copy_succeeds_only_with_its_result() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for (body, cause) in [
        ("<CopyObjectResult><ETag>1</ETag></CopyObjectResult>", None),
        ("<Error><Code>QuotaExceeded</Code></Error>", Some(BlobFault::Full)),
        ("", Some(BlobFault::Denied)),
    ] {
        let copied = mock_store(directory.path(), 200, body).await.copy("a", "b").await;
        assert_eq!(copied.err().map(|error| error.cause), cause, "{body}");
    }
}

async fn check_pages(store: &dyn BlobStore, all: &[&str]) {
    for directory in ["", "a"] {
        for after in ["", "a", "a-b", "a/1", "a/10", "a/10/x", "a/11", "b", "d"] {
            let is_below = |it: &&str| directory.is_empty() || it.starts_with("a/");
            let rest = all.iter().copied().filter(is_below).filter(|it| *it > after);
            let page = store.list_page(directory, after, 2).await.expect("listed");
            assert_eq!(page, Vec::from_iter(rest.take(2)), "{directory:?} after {after:?}");
        }
    }
}

/// Asserts that all four calls fail for one cause.
async fn check_fails(store: &dyn BlobStore, cause: BlobFault) -> BlobError {
    let (put, get, list, delete) = tokio::join!(
        store.put("a/b", "x".into()),
        store.get("a/b"),
        store.list("a"),
        store.delete("a/b")
    );
    for error in [put.err(), get.clone().err(), list.err(), delete.err()] {
        assert_eq!(error.as_ref().map(|error| error.cause), Some(cause), "{error:?}");
    }
    get.expect_err("checked above")
}

fn settings_of(minio: &Minio) -> StorageSettings {
    StorageSettings {
        url: format!("{}/team/one/", minio.url()),
        endpoint: minio.endpoint(),
        credentials_file: minio.credentials_file(),
        ..StorageSettings::default()
    }
}

#[tokio::test]
async fn memory_keeps_the_contract() {
    check_contract(&MemoryBlobs::default()).await;
}

#[tokio::test]
async fn a_directory_keeps_the_contract() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let url = format!("file://{}", root.path().display());
    let store = open(&StorageSettings::default().with_url(&url)).expect("opened");
    assert_eq!(store.location(), url);
    check_contract(&*store).await;
    assert!(!root.path().join("a").exists(), "empty folders are removed");
}

#[tokio::test]
async fn a_page_of_a_directory_opens_no_folder_before_or_after_it() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let store = DirectoryBlobs::new(root.path());
    for name in ["a/1", "b/1", "b/2", "c/1"] {
        store.put(name, "x".into()).await.expect(name);
    }
    // A link to itself fails any walk that reaches it.
    for link in ["a/loop", "c/loop"] {
        std::os::unix::fs::symlink("loop", root.path().join(link)).expect("a link");
    }
    assert!(store.list("").await.is_err());
    assert_eq!(store.list_page("", "b", 2).await.expect("listed"), ["b/1", "b/2"]);
}

#[tokio::test]
async fn minio_keeps_the_contract_within_its_prefix() {
    let Some(minio) = Minio::start() else { return };
    let whole = open(&settings_of(&minio).with_url(minio.url())).expect("opened");
    whole.put("team/one-more/x", "x".into()).await.expect("stored");
    let store = open(&settings_of(&minio)).expect("opened");
    assert_eq!(store.location(), "s3://atelier/team/one");
    check_contract(&*store).await;
    store.put("tenant%2F/0.png", "x".into()).await.expect("stored");
    assert_eq!(names(&*whole, "").await, ["team/one-more/x", "team/one/tenant%2F/0.png"]);
    assert!(minio.data_directory().join("atelier/team/one/tenant%2F/0.png").exists());
}

#[tokio::test]
async fn a_missing_directory_is_reported_and_not_created() {
    let parent = tempfile::tempdir().expect("a temporary directory");
    let root = parent.path().join("unmounted");
    check_fails(&DirectoryBlobs::new(&root), BlobFault::Missing).await;
    assert!(!root.exists());
}

#[test]
fn an_unmounted_mount_point_is_not_an_empty_store() {
    with_own_mounts("tests::an_unmounted_mount_point_is_not_an_empty_store", || {
        let parent = tempfile::tempdir().expect("a temporary directory");
        let nas = Disk::mounted(parent.path().join("image"), parent.path().join("nas"), 16 << 20);
        let store = DirectoryBlobs::new(&nas.place);
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        runtime.block_on(store.put("kept", "x".into())).expect("stored");

        nas.unmount();
        runtime.block_on(check_fails(&store, BlobFault::Missing));
        assert_eq!(fs::read_dir(&nas.place).expect("it exists").count(), 0);

        nas.mount();
        assert_eq!(runtime.block_on(names(&store, "")), ["kept"]);
    });
}

#[test]
fn a_read_only_directory_is_a_store_unless_it_is_empty() {
    with_own_mounts("tests::a_read_only_directory_is_a_store_unless_it_is_empty", || {
        let parent = tempfile::tempdir().expect("a temporary directory");
        let disk = Disk::mounted(parent.path().join("image"), parent.path().join("mnt"), 16 << 20);
        let [empty, filled] = ["empty", "filled"].map(|name| disk.place.join(name));
        fs::create_dir(&empty).and_then(|()| fs::create_dir(&filled)).expect("created");
        fs::write(filled.join("kept"), "x").expect("written");

        // Permissions do not stop root.
        let mut remount = std::process::Command::new("mount");
        remount.args(["-o", "remount,ro"]).arg(&disk.place);
        assert!(remount.status().expect("mount runs").success());

        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        runtime.block_on(check_fails(&DirectoryBlobs::new(empty), BlobFault::Denied));
        assert_eq!(runtime.block_on(names(&DirectoryBlobs::new(filled), "")), ["kept"]);
    });
}

#[test]
fn a_local_mount_may_stand_in_for_the_storage() {
    with_own_mounts("tests::a_local_mount_may_stand_in_for_the_storage", || {
        let parent = tempfile::tempdir().expect("a temporary directory");
        let disk = Disk::mounted(parent.path().join("image"), parent.path().join("mnt"), 16 << 20);

        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        assert!(runtime.block_on(DirectoryBlobs::new(&disk.place).may_be_unmounted()));
    });
}

#[tokio::test]
async fn a_directory_rejects_invalid_names() {
    let parent = tempfile::tempdir().expect("a temporary directory");
    let root = parent.path().join("root");
    fs::create_dir(&root).expect("created");
    let absolute = parent.path().join("x").display().to_string();
    for name in ["", "../x", &absolute, "a//b", "a/", ".partial/x", "a\n"] {
        let error = DirectoryBlobs::new(&root).put(name, "x".into()).await.expect_err(name);
        assert!(error.detail.starts_with("invalid name"), "{error}");
    }
}

#[tokio::test]
async fn files_left_by_a_crash_are_hidden_and_later_removed() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let [old, new] = ["old", "new"].map(|name| root.path().join(".partial").join(name));
    fs::create_dir(root.path().join(".partial")).expect("created");
    fs::write(&new, "x").expect("written");
    fs::File::create(&old).and_then(|file| file.set_modified(std::time::UNIX_EPOCH)).expect("aged");
    let store = DirectoryBlobs::new(root.path());
    store.put("a", "x".into()).await.expect("stored");
    assert_eq!(names(&store, "").await, ["a"]);
    assert_eq!((old.exists(), new.exists()), (false, true));
}

#[tokio::test]
async fn minio_failures_have_their_causes_and_the_store_recovers() {
    let Some(mut minio) = Minio::start() else { return };
    let settings = settings_of(&minio);
    check_fails(&*open(&settings.with_url("s3://other")).expect("opened"), BlobFault::Missing)
        .await;

    let store = open(&settings).expect("opened");
    minio.write_credentials("hunter2");
    let error = check_fails(&*store, BlobFault::Denied).await;
    assert_eq!(error.object, "s3://atelier/team/one/a/b");
    assert!(!format!("{error:?}").contains("hunter2"));
    let large = store.put("large", vec![0; BLOB_PIECE_BYTES].into()).await;
    assert_eq!(large.clone().map_err(|error| error.cause), Err(BlobFault::Denied), "{large:?}");
    minio.write_credentials(Minio::SECRET);
    store.put("kept", "x".into()).await.expect("the new keys are used");

    let impatient = open_within(&settings, Duration::from_millis(200));
    minio.pause();
    check_fails(&*impatient, BlobFault::Unreachable).await;
    minio.resume();

    minio.kill();
    check_fails(&*impatient, BlobFault::Unreachable).await;
    minio.restart();
    assert_eq!(store.get("kept").await, Ok(Some("x".into())));
}

/// Opens a store whose timeout, and so its pauses between attempts, are shorter.
fn open_within(settings: &StorageSettings, timeout: Duration) -> Arc<dyn BlobStore> {
    let Ok(Location::Bucket(bucket)) = Location::parse(&settings.url) else { panic!("a bucket") };
    let keys = Credentials::resolve(settings, |_| None).expect("keys");
    Arc::new(S3Blobs::open(settings, bucket, keys, timeout).expect("opened"))
}

/// Opens a store on a server that responds with a status and a body, in which `REQUEST` stands for
/// the request's headers.
async fn mock_store(directory: &Path, status: u16, body: &'static str) -> Arc<dyn BlobStore> {
    scripted_store(directory, move |request| (status, body.replace("REQUEST", request))).await
}

/// Opens a store whose server responds as `respond` says. Each response names a version, unless its
/// body is `UNVERSIONED`.
async fn scripted_store(
    directory: &Path,
    mut respond: impl FnMut(&str) -> (u16, String) + Send + 'static,
) -> Arc<dyn BlobStore> {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut stream, mut request) = (BufReader::new(stream), String::new());
            while stream.read_line(&mut request).await.expect("a request") > 2 {}
            let (status, body) = respond(&request);
            let version = if body == "UNVERSIONED" { "" } else { "x-amz-version-id: 7\r\n" };
            let head = format!("connection: close\r\n{version}content-length: {}", body.len());
            let response = format!("HTTP/1.1 {status} X\r\n{head}\r\n\r\n{body}");
            stream.write_all(response.as_bytes()).await.expect("sent");
            let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
        }
    });
    let credentials_file = directory.join("credentials");
    let keys = "[default]\naws_access_key_id=a\naws_secret_access_key=b\naws_session_token=hunter2";
    fs::write(&credentials_file, keys).expect("written");
    let url = "s3://bucket".to_owned();
    let settings = StorageSettings { url, endpoint, credentials_file, ..Default::default() };
    open_within(&settings, Duration::from_secs(10))
}

#[tokio::test]
async fn a_put_has_its_md5_and_outlasts_five_server_errors() {
    let (directory, mut attempts) = (tempfile::tempdir().expect("a temporary directory"), 0);
    let store = scripted_store(directory.path(), move |request| {
        attempts += 1;
        // The digest of "abc" in RFC 1321.
        let has_md5 = request.contains("content-md5: kAFQmDzST7DWlj99KOF/cg==");
        (if attempts > 5 && has_md5 { 200 } else { 503 }, String::new())
    });
    assert_eq!(store.await.put("a", "abc".into()).await, Ok(()));
}

#[tokio::test]
async fn a_foreign_key_is_left_out_of_a_listing() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let listing = "<ListBucketResult><IsTruncated>false</IsTruncated>\
        <Contents><Key>a//foreign</Key><Size>1</Size></Contents>\
        <Contents><Key>a/b&amp;c</Key><Size>1</Size></Contents></ListBucketResult>";
    assert_eq!(names(&*mock_store(directory.path(), 200, listing).await, "a").await, ["a/b&c"]);
}

#[tokio::test]
async fn a_page_is_right_even_if_the_service_ignores_its_start_and_its_limit() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = scripted_store(directory.path(), |request| {
        let is_first = !request.contains("continuation-token=more");
        let keys = if is_first { ["a/1", "a/2", "a/3"] } else { ["a/4", "a/5", "a/6"] };
        let keys = keys.map(|key| format!("<Contents><Key>{key}</Key><Size>1</Size></Contents>"));
        let more =
            "<IsTruncated>true</IsTruncated><NextContinuationToken>more</NextContinuationToken>";
        let is_bounded =
            request.contains("start-after=a%2F2") && request.contains("max-keys=2") == is_first;
        let body = format!("<ListBucketResult>{more}{}</ListBucketResult>", keys.concat());
        (if is_bounded { 200 } else { 403 }, body)
    });
    assert_eq!(store.await.list_page("a", "a/2", 2).await.expect("listed"), ["a/3", "a/4"]);
}

#[tokio::test]
async fn a_versioned_bucket_keeps_deleted_objects_unless_a_rule_expires_them() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let rules = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>backups/</Prefix>\
        </Filter><NoncurrentVersionExpiration></NoncurrentVersionExpiration></Rule></LifecycleConfiguration>";
    let store = mock_store(directory.path(), 200, rules).await;
    store.put("a", "x".into()).await.expect("stored");
    assert!(store.keeps_deleted("results").await && !store.keeps_deleted("backups/studio").await);
}

#[tokio::test]
async fn a_version_that_only_a_write_names_keeps_nothing() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = scripted_store(directory.path(), |request| {
        (200, if request.starts_with("PUT") { "" } else { "UNVERSIONED" }.to_owned())
    });
    let store = store.await;
    for name in ["a", "b"] {
        store.put(name, "x".into()).await.expect("stored");
        assert!(!store.keeps_deleted("backups").await);
    }
}

/// Lists `a/1` to `a/5` in pages of two, as a service that knows only markers.
fn list_by_marker(request: &str) -> (u16, String) {
    let marker = request.split_once("marker=a%2F").map_or("0", |(_, rest)| &rest[..1]);
    let first = marker.parse::<u32>().expect("a digit") + 1;
    let keys = (first..=5).take(2);
    let keys = keys.map(|key| format!("<Contents><Key>a/{key}</Key><Size>1</Size></Contents>"));
    let more = format!("<IsTruncated>{}</IsTruncated>", first < 4);
    (200, format!("<ListBucketResult>{more}{}</ListBucketResult>", String::from_iter(keys)))
}

#[tokio::test]
async fn a_service_that_ignores_or_refuses_list_objects_v2_is_listed_by_marker() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for refuses in [false, true] {
        let store = scripted_store(directory.path(), move |request| {
            match refuses && request.contains("list-type") {
                true => (501, "<Error><Code>NotImplemented</Code></Error>".to_owned()),
                false => list_by_marker(request),
            }
        });
        let store = store.await;
        assert_eq!(names(&*store, "a").await, ["a/1", "a/2", "a/3", "a/4", "a/5"]);
        assert_eq!(store.list_page("a", "a/3", 2).await.expect("listed"), ["a/4", "a/5"]);
    }
}

#[tokio::test]
async fn a_listing_that_does_not_advance_fails() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = scripted_store(directory.path(), |_| list_by_marker("")).await;
    let error = store.list("a").await.expect_err("the marker is ignored");
    assert!(error.detail.contains("repeats a page"), "{error}");
}

#[tokio::test]
async fn a_forbidden_public_endpoint_has_its_remedy() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let body = "<Error><Code>PublicEndpointForbidden</Code></Error>";
    let error = mock_store(directory.path(), 400, body).await.get("a").await.expect_err("refused");
    assert!(error.detail.contains("use the internal endpoint"), "{error}");
}

#[tokio::test]
async fn error_responses_are_classified_without_repeating_the_request() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for (status, body, cause) in [
        (507, "<Error><Code>XMinioStorageFull</Code></Error>", BlobFault::Full),
        (400, "<Error><Code>ExpiredToken</Code><Token>REQUEST</Token></Error>", BlobFault::Denied),
        (403, "<Error><Code>RequestTimeTooSkewed</Code></Error>", BlobFault::Other),
        (500, "<html>REQUEST</html>", BlobFault::Other),
    ] {
        let error = check_fails(&*mock_store(directory.path(), status, body).await, cause).await;
        assert!(!format!("{error:?}").contains("hunter2"), "{error}");
    }
    let web_server = mock_store(directory.path(), 404, "not found").await;
    assert_eq!(web_server.get("a").await.map_err(|error| error.cause), Err(BlobFault::Missing));
}

#[tokio::test]
async fn an_object_has_a_content_type_only_if_its_writer_gives_one() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = scripted_store(directory.path(), |request| {
        let is_right = match request.starts_with("PUT /bucket/typed ") {
            true => request.contains("content-type: video/mp4"),
            false => !request.contains("content-type:"),
        };
        (if is_right { 200 } else { 400 }, String::new())
    });
    let store = store.await;
    assert_eq!(store.put_as("typed", "abc".into(), Some("video/mp4")).await, Ok(()));
    assert_eq!(store.put("untyped.mp4", "abc".into()).await, Ok(()));
}

#[tokio::test]
async fn requests_carry_the_session_token() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let echo = mock_store(directory.path(), 200, "REQUEST").await;
    let request = echo.get("a").await.expect("a response").expect("a body");
    let request = String::from_utf8_lossy(&request);
    assert!(request.starts_with("GET /bucket/a "), "{request}");
    assert!(request.contains("x-amz-security-token: hunter2"), "{request}");
}
