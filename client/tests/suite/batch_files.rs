//! What the lines and columns of a batch file mean, and where its images are written.

use std::path::Path;
use std::process::Output;

use atelier_proto::client::v1 as wire;

use super::commands::{code, run, stderr, stdout};
use super::support::{cluster, lock, picture};

/// The output of `job submit --file`, and the parameters of its jobs in the order of the file.
struct Batch {
    output: Output,
    jobs: Vec<wire::TextToImage>,
}

impl Batch {
    fn submit(name: &str, text: &str, flags: &[&str]) -> Self {
        let (world, peers) = cluster(1);
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(name);
        std::fs::write(&file, text).unwrap();
        let words = [&["job", "submit", "--file", file.to_str().unwrap()], flags].concat();
        let output = run(&peers[0], &words);
        let parameters = |id: &str| match lock(&world).jobs[id].parameters.clone().unwrap() {
            wire::job::Parameters::TextToImage(parameters) => parameters,
        };
        Self { jobs: stdout(&output).lines().map(parameters).collect(), output }
    }

    fn download(name: &str, text: &str, to: &Path) -> Self {
        Self::submit(name, text, &["--to", to.to_str().unwrap()])
    }

    fn prompts(&self) -> Vec<&str> {
        self.jobs.iter().map(|job| job.prompt.as_str()).collect()
    }

    #[track_caller]
    fn expect(&self, exit: i32, messages: &[&str]) -> &Self {
        let text = stderr(&self.output);
        assert_eq!(code(&self.output), exit, "{text}");
        messages.iter().for_each(|message| assert!(text.contains(message), "{message}: {text}"));
        self
    }
}

#[test]
fn comments_are_skipped_and_counted() {
    let text = "# spring, seed\n#\na cat # grey\n  ## dogs\n\\# 1 fan\n\\\\# b\n\\(a\\) dog\n";
    let batch = Batch::submit("prompts.txt", text, &[]);
    batch.expect(0, &["3 comment lines"]);
    assert_eq!(batch.prompts(), ["a cat # grey", "# 1 fan", "\\# b", "\\(a\\) dog"]);
    let batch = Batch::submit("jobs", "# spring\n{\"prompt\": \"a cat\"}\n", &[]);
    assert_eq!(batch.expect(0, &["1 comment line"]).prompts(), ["a cat"]);
}

#[test]
fn a_prompt_may_begin_with_any_character() {
    let marks = ('!'..='~').filter(char::is_ascii_punctuation).map(|mark| format!("{mark}a cat"));
    let others = [
        "#1 dad mug",
        "--style x",
        "- a cat",
        "{red|blue} car",
        "{{masterpiece}}, cat",
        "{\"big\" cat} asleep",
        "[cat:dog:0.5]",
        "[\"big\"] cat",
        "[{red|blue}] car",
        "\\[a\\] cat",
    ];
    for prompt in marks.chain(others.map(str::to_owned)) {
        let batch = Batch::submit("prompts.txt", &format!("{prompt}\n{prompt}\n"), &[]);
        assert_eq!(batch.expect(0, &[]).prompts(), [&prompt, &prompt]);
    }
}

#[test]
fn broken_json_is_not_taken_for_a_prompt() {
    for text in ["{'prompt': 'a'}", "{prompt: \"a\"}", "{\"prompt\": \"a\"", "[\"a\",", "['a']"] {
        assert!(Batch::submit("jobs", text, &[]).expect(2, &["JSON"]).jobs.is_empty());
    }
}

#[test]
fn webui_options_are_applied_or_reported() {
    let text = "--prompt \"a \\\"cat\\\", seed\" --seed 7 --steps 4 --width 128 --n_iter 2 \
                --batch_size 3 --cfg_scale 7 --negative_prompt blurry, 'low res'\n\
                --seed 8 --prompt a dog --sampler_name \"DPM2 a\" --cfg_scale 1 \
                --negative_prompt ugly\n\
                a fox --steps 4\n\
                \\--prompt x\n";
    let batch = Batch::submit("prompts.txt", text, &["--height", "64"]);
    batch
        .expect(0, &["Turbo", "line 2: --sampler_name", "line 2: the negative", "line 3: --steps"]);
    assert_eq!(batch.prompts(), ["a \"cat\", seed", "a dog", "a fox --steps 4", "--prompt x"]);
    let [cat, dog] = [&batch.jobs[0], &batch.jobs[1]];
    assert_eq!((cat.seed, cat.steps, cat.width, cat.height, cat.images), (7, 4, 128, 64, 6));
    let guided = wire::Guidance { scale: 6.0, negative_prompt: "blurry, low res".into() };
    assert_eq!((&cat.guidance, &dog.guidance), (&Some(guided), &Some(Default::default())));
}

#[test]
fn a_mistake_in_a_webui_line_submits_nothing() {
    for (line, message) in [
        ("--prompt a --sede 7", "unknown option --sede"),
        ("--prompt a dog's ball", "never closed"),
        ("--prompt a --seed", "--seed: expected a value"),
        ("--prompt a --seed 1 2", "expected an option"),
        ("--prompt a --seed 1 --seed 2", "twice"),
        ("--seed 7", "expected --prompt"),
        ("--prompt a --cfg_scale 7 --guidance 4", "only one"),
    ] {
        let batch = Batch::submit("prompts.txt", &format!("a cat\n{line}\n"), &[]);
        assert!(batch.expect(2, &["line 2", message]).jobs.is_empty());
    }
}

#[test]
fn a_column_names_the_images() {
    for (name, text) in [
        ("jobs.csv", "File Name,prompt,images\nhero,a,1\nweb\\v1.2.PNG,b,2\n,c,\n"),
        (
            "jobs.jsonl",
            "{\"prompt\": \"a\", \"output\": \"hero.png\"}\n\
             {\"prompt\": \"b\", \"filename\": \"./web/v1.2.PNG\", \"images\": 2}\n",
        ),
    ] {
        let out = tempfile::tempdir().unwrap();
        Batch::download(name, text, out.path()).expect(0, &[]);
        let index = std::fs::read_to_string(out.path().join("index.csv")).unwrap();
        for (file, image) in [("hero.png", 0), ("web/v1.2-0.PNG", 0), ("web/v1.2-1.PNG", 1)] {
            assert_eq!(std::fs::read(out.path().join(file)).unwrap(), picture(image));
            assert!(index.contains(&format!(",{file},")), "{index}");
        }
    }
    Batch::submit("jobs.csv", "filename,prompt\nhero,a\n", &[]).expect(0, &["without --to"]);
}

#[test]
fn a_name_that_leaves_the_directory_or_collides_submits_nothing() {
    let root = tempfile::tempdir().unwrap();
    let (out, beside) = (root.path().join("out"), root.path().join("beside"));
    [&out, &beside].iter().for_each(|directory| std::fs::create_dir(directory).unwrap());
    std::os::unix::fs::symlink(&beside, out.join("link")).unwrap();
    let absolute = beside.join("a");
    for (name, message) in [
        ("../beside/a", "below"),
        ("a\\..\\..\\b", "below"),
        (absolute.to_str().unwrap(), "below"),
        ("C:\\a", "below"),
        ("link/a", "symbolic link"),
        ("Index.csv", "index"),
        ("index.csv/a", "index"),
        ("web/", "file name"),
        ("a.jpg", "PNG"),
        ("HERO-1", "line 2"),
        ("hero-0.png/a", "line 2"),
        (&"a".repeat(300), "too long"),
        (&("a/".repeat(32) + "a"), "too deep"),
    ] {
        let table = format!("prompt,filename,images\na,hero,2\nb,{name},1\n");
        let batch = Batch::download("jobs.csv", &table, &out);
        assert!(batch.expect(2, &["line 3: filename", message]).jobs.is_empty());
    }
    assert_eq!(std::fs::read_dir(beside).unwrap().count(), 0);
}

#[test]
fn notes_are_reported_and_other_columns_refused() {
    let table = "No.,prompt,Remarks,# Client\n1,a cat,urgent,ACME\n";
    let batch = Batch::submit("jobs.csv", table, &[]);
    assert_eq!(batch.expect(0, &["`Remarks`", "`# Client`"]).prompts(), ["a cat"]);
    Batch::submit("jobs.jsonl", "{\"prompt\": \"a\", \"notes\": [1]}", &[]).expect(0, &["`notes`"]);
    Batch::submit("jobs.csv", "prompt,Refiner\na,SDXL\n", &[]).expect(2, &["`#Refiner`"]);
}

#[test]
fn a_total_row_is_skipped_and_reported() {
    for total in [",Total,3", ",Grand total:,\"1,003\"", "TOTAL,,3", "Summe,2,3", ",合计,"] {
        let table = format!("notes,prompt,images\n,total,1\nTotal,Total eclipse,2\n{total}\n,,\n");
        let batch = Batch::submit("jobs.csv", &table, &[]);
        assert_eq!(batch.expect(0, &["line 4", "total row"]).prompts(), ["total", "Total eclipse"]);
    }
    let keyed = Batch::submit("jobs.csv", "prompt,idempotency_key\nTotal,k\n", &[]);
    assert_eq!(keyed.expect(0, &[]).prompts(), ["Total"]);
}

#[test]
fn a_file_without_jobs_is_an_error() {
    for (name, text) in
        [("a.txt", ""), ("a.txt", "\n# a\n"), ("a.csv", "prompt\n"), ("a.jsonl", ""), ("a", "[]")]
    {
        Batch::submit(name, text, &[]).expect(2, &["has no jobs"]);
    }
    Batch::submit("a.txt", "a cat\n", &["--start-at", "2"]).expect(0, &["0 jobs accepted"]);
}

/// A batch that is run again is recognised only if its rows get the same seeds.
#[test]
fn the_seed_of_a_key_is_as_released() {
    let batch = Batch::submit("jobs.csv", "prompt,tenant,idempotency_key\na,ada,k\n", &[]);
    let hash = *blake3::hash(b"ada k").as_bytes().first_chunk().unwrap();
    assert_eq!(batch.jobs[0].seed, u64::from(u32::from_be_bytes(hash)));
}
