//! `job submit --file` with a spreadsheet's CSV and `--wait --to`, and `job fetch -o`.

use std::path::Path;
use std::process::Output;

use atelier_proto::client::v1 as wire;

use super::commands::{JOB, code, run, stderr, stdout, submit};
use super::support::{Act, Peer, cluster, lock, picture};

/// Submits `table` from a file in `directory`, and downloads into its subdirectory `out`.
fn download(peer: &Peer, directory: &Path, table: &str, flags: &[&str]) -> Output {
    let (file, out) = (directory.join("jobs.csv"), directory.join("out"));
    std::fs::write(&file, table).unwrap();
    let (file, out) = (file.to_str().unwrap(), out.to_str().unwrap());
    run(peer, &[&["job", "submit", "--file", file, "--wait", "--to", out], flags].concat())
}

fn index(directory: &Path) -> Vec<csv::StringRecord> {
    let reader = csv::Reader::from_path(directory.join("out/index.csv")).unwrap();
    reader.into_records().map(Result::unwrap).collect()
}

#[test]
fn a_batch_is_downloaded_and_indexed_with_prompts_as_text() {
    let (_world, peers) = cluster(1);
    let directory = tempfile::tempdir().unwrap();
    let table = "Prompt;Seed;Images\n=1+1;7;2\n ;8;\na cat, red;1234567890123456789;\n";
    let output = download(&peers[0], directory.path(), table, &[]);
    assert_eq!((code(&output), stdout(&output).lines().count()), (7, 2), "{}", stderr(&output));
    let rows = index(directory.path());
    let cells: Vec<_> = rows.iter().map(|row| [&row[0], &row[2], &row[4], &row[5]]).collect();
    let expected = [
        ["2", "succeeded", "7", "'=1+1"],
        ["2", "succeeded", "8", "'=1+1"],
        ["3", "rejected", "8", ""],
        ["4", "succeeded", "'1234567890123456789", "a cat, red"],
    ];
    assert_eq!(cells, expected);
    assert!(rows[2][7].contains("expected a prompt"), "{rows:?}");
    assert_eq!(std::fs::read(directory.path().join("out").join(&rows[1][3])).unwrap(), picture(1));
}

#[test]
fn failed_jobs_are_added_to_the_index_of_an_earlier_run() {
    let (world, peers) = cluster(1);
    let directory = tempfile::tempdir().unwrap();
    assert_eq!(code(&download(&peers[0], directory.path(), "prompt\na cat\n", &[])), 0);
    lock(&world).end = Some(wire::Phase::Failed);
    let output = download(&peers[0], directory.path(), "prompt\na dog\n", &[]);
    assert_eq!(code(&output), 1, "{}", stderr(&output));
    let rows = index(directory.path());
    assert_eq!(rows.iter().map(|row| &row[2]).collect::<Vec<_>>(), ["succeeded", "failed"]);
}

#[test]
fn the_index_has_the_warnings_of_a_job() {
    let (world, peers) = cluster(1);
    submit(&peers[0], JOB);
    let warning = wire::Warning { message: "the prompt was cut".into(), ..Default::default() };
    lock(&world).jobs.get_mut(JOB).unwrap().warnings.push(warning);
    let directory = tempfile::tempdir().unwrap();
    let table = format!("prompt,job id,seed\na cat,{JOB},7\n");
    let output = download(&peers[0], directory.path(), &table, &[]);
    assert!(stderr(&output).contains("1 jobs have warnings"), "{}", stderr(&output));
    assert_eq!(&index(directory.path())[0][6], "the prompt was cut");
}

#[test]
fn a_timeout_leaves_the_ids_of_unfinished_jobs_in_the_index() {
    let (_world, peers) = cluster(1);
    let directory = tempfile::tempdir().unwrap();
    peers[0].script("await", Act::StallAfter(0));
    let output = download(&peers[0], directory.path(), "prompt\na cat\n", &["--timeout", "3s"]);
    assert_eq!(code(&output), 6, "{}", stderr(&output));
    let row = &index(directory.path())[0];
    assert_eq!((&row[1], &row[2]), (stdout(&output).trim(), "unfinished"));
}

#[test]
fn a_mistake_in_a_table_submits_nothing() {
    let (world, peers) = cluster(1);
    let directory = tempfile::tempdir().unwrap();
    let output = download(&peers[0], directory.path(), "prompt,seed\na,1\nb,1.2E+18\n", &[]);
    assert_eq!(code(&output), 2, "{}", stderr(&output));
    assert!(lock(&world).jobs.is_empty());
}

#[test]
fn fetch_takes_a_file_or_a_format_after_o() {
    let (_world, peers) = cluster(1);
    submit(&peers[0], JOB);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("cat.png");
    let file = file.to_str().unwrap();
    let output = run(&peers[0], &["job", "fetch", JOB, "-o", file]);
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    assert_eq!(std::fs::read(file).unwrap(), picture(0));
    for words in [["fetch", JOB, "-o", "json"], ["-o", "json", "fetch", JOB]] {
        let output = run(&peers[0], &[&["job"], &words[..], &["--to", file]].concat());
        assert!(stdout(&output).starts_with('{'), "{}", stderr(&output));
    }
    for words in [&["-o", "jsno"][..], &["-o", file, "--to", file]] {
        assert_eq!(code(&run(&peers[0], &[&["job", "fetch", JOB], words].concat())), 2);
    }
    assert_eq!(code(&run(&peers[0], &["job", "list", "-o", file])), 2);
}

#[test]
fn a_missing_input_image_is_found_before_anything_is_submitted() {
    let (world, peers) = cluster(1);
    let directory = tempfile::tempdir().unwrap();
    let output = download(&peers[0], directory.path(), "prompt,image\ncat,\ndog,nope.png\n", &[]);
    assert!(stderr(&output).contains("line 3: cannot read"), "{}", stderr(&output));
    assert_eq!((code(&output), lock(&world).jobs.len()), (2, 0));
}

#[test]
fn an_oversized_row_is_rejected_alone() {
    let (_world, peers) = cluster(1);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("jobs.jsonl");
    let prompts = ["a cat", &"b".repeat((2 << 20) + 1), "a dog"];
    std::fs::write(&file, prompts.map(|it| format!("{{\"prompt\": \"{it}\"}}\n")).concat())
        .unwrap();
    let output = run(&peers[0], &["job", "submit", "--file", file.to_str().unwrap()]);
    assert_eq!((code(&output), stdout(&output).lines().count()), (7, 2), "{}", stderr(&output));
    assert!(stderr(&output).contains("line 2: expected at most 2097152 bytes of text"));
}

#[test]
fn the_index_has_no_escape_sequence_and_leaves_a_number_as_it_is() {
    let (_world, peers) = cluster(1);
    let directory = tempfile::tempdir().unwrap();
    let output = download(&peers[0], directory.path(), "prompt\n\"a\x1b[2J\ncat\"\n007\n", &[]);
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    let rows = index(directory.path());
    assert_eq!(rows.iter().map(|row| &row[5]).collect::<Vec<_>>(), ["a [2J\ncat", "007"]);
}

#[test]
fn an_oversized_image_is_refused_before_anything_is_sent() {
    let (_world, peers) = cluster(1);
    let directory = tempfile::tempdir().unwrap();
    let image = directory.path().join("large.png");
    std::fs::File::create(&image).unwrap().set_len(2 << 30).unwrap();
    let image = image.to_str().unwrap();
    let table = format!("prompt,image\na cat,\na dog,{image}\n");
    for (output, got) in [
        (run(&peers[0], &["generate", "a cat", "--image", image]), "2147483648"),
        (run(&peers[0], &["job", "submit", "a cat", "--image", "/dev/zero"]), "more"),
        (download(&peers[0], directory.path(), &table, &[]), "2147483648"),
    ] {
        let (code, error) = (code(&output), stderr(&output));
        assert!(code == 2 && error.contains(&format!("67108864 bytes, got {got}")), "{error}");
    }
    for method in ["put_artifact", "submit", "submit_batch"] {
        assert!(peers[0].calls(method).is_empty(), "{method}");
    }
}
