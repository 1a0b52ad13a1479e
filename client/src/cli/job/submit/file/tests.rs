#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

use clap::Parser;

use super::*;

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    args: SubmitArgs,
}

async fn rows(name: &str, bytes: &[u8], flags: &[&str]) -> Result<Vec<Row>, String> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(name);
    std::fs::write(&path, bytes).unwrap();
    let args = Flags::parse_from([&["submit", "--file", name], flags].concat()).args;
    let (_, mut receiver) = read(&path, &args).await.map_err(|failure| failure.what)?;
    let mut rows = Vec::new();
    while let Some(row) = receiver.recv().await {
        rows.push(row.map_err(|failure| failure.what)?);
    }
    Ok(rows)
}

async fn prompts(bytes: &[u8], flags: &[&str]) -> Vec<(u64, String)> {
    let rows = rows("jobs", bytes, flags).await.unwrap();
    rows.into_iter().map(|row| (row.number, row.prompt)).collect()
}

/// The text with each line end, with and without a byte order mark, in UTF-8 and UTF-16.
fn saved_forms(text: &str) -> Vec<Vec<u8>> {
    let mut forms = Vec::new();
    for (mark, end) in [("", "\n"), ("", "\r"), ("", "\r\n"), ("\u{feff}", "\r\n")] {
        let text = format!("{mark}{}", text.replace('\n', end));
        forms.push(text.encode_utf16().flat_map(u16::to_le_bytes).collect());
        forms.push(text.encode_utf16().flat_map(u16::to_be_bytes).collect());
        forms.push(text.into_bytes());
    }
    forms
}

#[tokio::test]
async fn every_format_and_encoding_gives_the_same_jobs() {
    for text in [
        "{\"prompt\": \"café, 猫\", \"seed\": 1001.0, \"guidance\": \"4.5\"}\n\n\
         {\"prompt\": \"dog\", \"seed\": -1, \"steps\": \"\", \"width\": null}",
        "[\n {\"prompt\": \"café, 猫\", \"seed\": \"1001\", \"guidance\": 4.5},\n \"dog\"\n]\n",
        "prompt,seed,guidance\n\"café, 猫\",1001,4.5\ndog,,\n",
        " Prompt ;SEED;Guidance;\n;;;\ncafé, 猫;1001,0;4,5;\n\ndog;-1",
        "```csv\nprompt,seed,guidance\n\"café, 猫\",1001,4.5\ndog\n```\n",
        "sep=;\nseed;prompt;guidance\n1001;café, 猫;4,50\n;dog;\n",
        "Spring campaign\n\nprompt\tseed\tguidance\ncafé, 猫\t'1001\t4.5\ndog\n",
    ] {
        for bytes in saved_forms(text) {
            let rows = rows("jobs", &bytes, &[]).await.unwrap();
            let jobs =
                rows.iter().map(|it| (&*it.prompt, it.options.seed.flatten(), it.options.guidance));
            let expected = [("café, 猫", Some(1001), Some(4.5)), ("dog", None, None)];
            assert_eq!(jobs.collect::<Vec<_>>(), expected, "{text:?} as {bytes:?}");
        }
    }
}

#[tokio::test]
async fn prompts_keep_their_commas_and_line_numbers() {
    let owned = |rows: [(u64, &str); 2]| rows.map(|(number, text)| (number, text.to_owned()));
    for bytes in saved_forms("一只猫, mask\n\n\"big\" dog") {
        assert_eq!(prompts(&bytes, &[]).await, owned([(1, "一只猫, mask"), (3, "\"big\" dog")]));
    }
    let table = b"Prompt\n\n\"a\ncat\"\n\n\na dog, red\nfox\n";
    assert_eq!(prompts(table, &[]).await[..2], owned([(3, "a\ncat"), (7, "a dog, red")]));
    assert_eq!(prompts(table, &["--start-at", "4"]).await, owned([(7, "a dog, red"), (8, "fox")]));
    let forced = prompts(b"[cat:dog]\nprompt", &["--file-format", "text"]).await;
    assert_eq!(forced, owned([(1, "[cat:dog]"), (2, "prompt")]));
    let named = prompts(b"caf\xe9\n\x80 5", &["--file-encoding", "windows-1252"]).await;
    assert_eq!(named, owned([(1, "café"), (2, "€ 5")]));
}

#[tokio::test]
async fn cells_override_flags_and_empty_cells_do_not() {
    let table = b"Prompt;Seed;LoRAs;Max runtime s\na;;\"ink:0,8; oil\";60\nb;-1;;\n";
    let rows = rows("jobs.csv", table, &["--seed", "7", "--lora", "pen"]).await.unwrap();
    let loras = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<_>>();
    let [a, b] = [0, 1].map(|at| rows[at].options.clone());
    assert_eq!(
        (a.seed.flatten(), a.loras, a.max_runtime),
        (Some(7), loras(&["ink:0.8", "oil"]), Some(60))
    );
    assert_eq!((b.seed.flatten(), b.loras), (None, loras(&["pen"])));
}

#[tokio::test]
async fn a_size_comes_from_the_row_or_else_from_the_flag() {
    let table = b"prompt,size,width\na,,\nb,640x480,\nc,512,\nd,,100\n";
    let read = rows("jobs.csv", table, &["--size", "1920x1080"]).await.unwrap();
    let sides = Vec::from_iter(read.iter().map(|row| row.options.sides()));
    assert_eq!(sides, [(1920, 1080), (640, 480), (512, 512), (100, 1080)]);

    let both = rows("jobs.csv", b"prompt,size,width\na,512,512\n", &[]).await;
    assert!(both.is_err_and(|why| why.contains("size: cannot be combined")));
}

#[tokio::test]
async fn errors_name_the_line_the_field_and_the_format() {
    let cases: [(&str, &[u8], &str, &str); 14] = [
        ("a", b"prompt,seed\na,1\n\nb,1.23E+18", "line 4: seed: \"1.23E+18\" has been r", "CSV"),
        ("a", b"prompt;seed\na;1,23457E+11", "line 2: seed: \"1,23457E+11\" has been r", "CSV"),
        ("a", b"{\"prompt\": \"a\", \"seed\": 1.23e18}", "has been rounded", "JSON Lines"),
        ("a", b"prompt;width\na;1.000", "line 2: width: expected", "CSV"),
        ("a", b"prompt,Sede\na,7", "line 1: unknown column `Sede`", "CSV"),
        ("a", b"prompt,seed,Seed\na,1,2", "line 1: the column `Seed` appears twice", "CSV"),
        ("a", b"prompt,tenant\na cat, red,ada", "line 2: column 3 has the value", "CSV"),
        ("a", b"prompt,seed\n\"a,1\nb,2\n", "line 2: a quotation mark is never closed", "CSV"),
        ("a", b"text,seed\na,1", "line 1: expected a header with a prompt column", "CSV"),
        ("a.csv", b"a cat,1", "line 1: expected a header with a prompt column", "CSV"),
        ("a", b"a cat\t1", "line 1: expected a prompt", "one prompt per line"),
        ("a", b"[\"a\",\n{\"prompt\": \"b\", \"steps\": 1.5}]", "item 2: steps: ", "at line 2"),
        ("a", b"prompt\na\ncaf\xe9\n", "line 3: the text is not valid UTF-8", "windows-1252"),
        ("a.xlsx", b"PK\x03\x04\x14\0", ".xlsx, .ods", "save it as CSV"),
    ];
    for (name, bytes, cause, format) in cases {
        let error = rows(name, bytes, &[]).await.err().unwrap_or_default();
        assert!(error.contains(cause) && error.contains(format), "{cause}: {error}");
    }
}

#[tokio::test]
async fn the_keep_column_overrides_the_flag() {
    let table = b"prompt,keep\na,TRUE\nb,no\nc,\n";
    for (flags, expected) in [(&[][..], [true, false, false]), (&["--keep"], [true, false, true])] {
        let read = rows("jobs.csv", table, flags).await.unwrap();
        assert_eq!(Vec::from_iter(read.iter().map(|row| row.options.keep)), expected);
    }
    let refused = rows("jobs.csv", b"prompt,keep\na,maybe\n", &[]).await.err().unwrap();
    assert!(refused.contains("keep: expected true or false"), "{refused}");
}
