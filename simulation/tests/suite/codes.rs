//! Generates `docs/reference/codes.md` from the catalogs of messages, and checks that it is current.

use crate::tidy::{root, sources};
use std::collections::BTreeSet;

const INTRODUCTION: &str = "\
# Error and warning codes

<!-- Generated from the source. `UPDATE_GOLDEN=1 make test-crate P=simulation ONLY=codes::` rewrites it. -->

Codes and the names of their arguments are stable, and the wording may change. An [HTTP error](http-api.md#errors)
has a `code` for its kind, and its `details` have the codes of its causes. A job's [warnings](http-api.md#warnings) have a
`code` each, and so have the parts of a finding of `atelier doctor`. `{name}` stands for an argument.

## Kinds of error

| Code | Status | Meaning |
|---|---|---|
";

/// The `code` of an HTTP error, its status and its meaning.
const KINDS: &str = "\
invalid_argument | 400 | A field is invalid. A malformed one has the cause `invalid_request`.
incomplete | 400 | The connection broke while the body was sent.
unauthenticated | 401 | The API key is missing or invalid.
permission_denied | 403 | The key's role does not allow the request, or the pool does not admit the tenant.
cross_site | 403 | A page of another origin sent the request.
unknown_host | 403 | The web UI was opened with a host name that the node does not trust.
not_found | 404 | The job, image or other object does not exist, or is another tenant's.
model_not_found | 404 | No node serves the model that the request names.
method_not_allowed | 405 | The path does not have this method.
timeout | 408 | The request's body arrived too slowly.
failed_precondition | 409 | The current state forbids the request.
cancelled | 409 | The job that the request waited for was cancelled.
too_large | 413 | The body exceeds its [limit](limits.md).
unsupported_media_type | 415 | The path does not accept this `Content-Type`.
unsupported_encoding | 415 | The body is compressed.
range_not_satisfiable | 416 | The `Range` is outside the file.
idempotency_conflict | 422 | The idempotency key or job id was used for another request.
tenant_full | 429 | The tenant's quota is full. See `Retry-After`.
rate_limited | 429 | The key has reached a [limit](../guides/tenants.md#limit-a-key). See `Retry-After`.
overloaded | 429 | The servers of a served model are overloaded.
headers_too_large | 431 | The headers exceed their limit.
internal | 500 | The node failed.
job_failed | 500 | The job that the request waited for failed.
NotImplementedError | 501 | This route of stable-diffusion-webui is not supported.
response_interrupted | 502 | A language model's response broke off and cannot be continued.
response_too_large | 502 | A served model's response exceeds its limit.
full | 503 | The queue or the image store is full.
busy | 503 | The node has too many open requests or bytes in transit.
unavailable | 503 | There is no leader, or the node cannot serve. Retry, or use another node.
outcome_unknown | 504 | The change may have been applied. Retry with the same id.
deadline_missed | 504 | The job that the request waited for missed its [deadline](../guides/jobs.md#deadlines).
";

/// The warnings of the engine and the state machine, which have no catalog.
const OTHER_WARNINGS: [(&str, &str); 14] = [
    ("prompt_truncated", "the model reads only the start of the prompt; put what matters first"),
    ("vae_tiled", "the worker lacked memory, so the VAE ran in tiles; colours may be uneven"),
    ("cpu_fallback", "the worker computed on the CPU because its GPU is unusable"),
    ("self_test_suspect", "the worker's self-test suggests that its images are wrong or noise"),
    ("variant_guessed", "the model's variant, Turbo or base, is a guess; set engine.variant"),
    ("variant_changed", "a rollout changed the variant after the job got its steps and guidance"),
    ("outputs_skipped", "ComfyUI skipped some outputs, whose nodes are invalid or blocked"),
    ("file_not_returned", "a workflow's node listed no file; what it saved is only on the server"),
    (
        "foreign_file",
        "an image of a workflow's result was saved by another prompt, also after a repeat",
    ),
    ("pool_seed_shared", "vLLM-Omni has used one seed for all images of the job"),
    ("previews_dropped", "a workflow's result has 256 files, and lacks its further previews"),
    ("output_not_labelled", "an output is too large to label, or is not a valid PNG, JPEG or WebP"),
    (
        "output_not_stripped",
        "despite images.hide_prompts, an output such as a video keeps its metadata",
    ),
    ("warnings_omitted", "there were more warnings than a job stores"),
];

/// The messages below one comment of a catalog.
struct Group {
    title: String,
    messages: Vec<(String, String)>,
}

#[test]
fn the_page_of_codes_is_current() {
    let sources = product_sources();
    let groups = |of_health: bool| {
        let files = sources.iter().filter(move |it| it.0.starts_with("node/health/") == of_health);
        files.flat_map(|(_, text)| groups_of(text))
    };
    let findings: Vec<_> = groups(true).collect();
    let (mut warnings, errors): (Vec<_>, Vec<_>) =
        groups(false).partition(|group| group.title.starts_with("Warnings"));
    let messages = OTHER_WARNINGS.map(|(code, text)| (code.to_owned(), text.to_owned())).into();
    warnings.push(Group { title: "Warnings about the generation".to_owned(), messages });
    assert!(
        errors.len() > 10 && warnings.len() > 3 && findings.len() > 10,
        "the catalogs are found"
    );

    let mut page = INTRODUCTION.to_owned();
    page.extend(KINDS.lines().map(|line| format!("| `{} |\n", line.replacen(" |", "` |", 1))));
    for (title, groups) in
        [("Causes of errors", errors), ("Warnings", warnings), ("Findings", findings)]
    {
        page += &format!("\n## {title}\n");
        page.extend(groups.iter().map(table));
    }
    let path = root().join("docs/reference/codes.md");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, &page).expect("the page can be written");
    }
    let stored = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(stored == page, "{} is stale; UPDATE_GOLDEN=1 rewrites it", path.display());
}

#[test]
fn every_code_outside_a_catalog_has_a_meaning() {
    let (mut kinds, mut warnings) = (BTreeSet::new(), BTreeSet::new());
    for (name, text) in product_sources() {
        let text: String = text.split_whitespace().collect();
        let after = |start: &str| -> Vec<String> {
            let rests = text.split(start).skip(1);
            let rests =
                rests.map(|it| it.trim_start_matches(|it| matches!(it, 'A'..='Z' | '_' | ',')));
            rests.filter_map(|it| Some(it.strip_prefix('"')?.split_once('"')?.0.into())).collect()
        };
        warnings.extend(after("Warning{code:"));
        if name.starts_with("node/http") {
            let found = after("StatusCode::").into_iter().chain(after("::new(status"));
            kinds.extend(found.filter(|it| it.chars().all(|it| it.is_alphabetic() || it == '_')));
        }
    }
    let listed = KINDS.lines().filter_map(|line| Some(line.split_once(' ')?.0.to_owned()));
    assert_eq!(kinds, listed.collect());
    assert_eq!(warnings, OTHER_WARNINGS.map(|(code, _)| code.to_owned()).into());
}

/// Returns the nodes' source files in a fixed order, without their tests.
fn product_sources() -> Vec<(String, String)> {
    let mut sources = sources();
    sources.retain(|(name, _)| name.starts_with("node/") && !name.contains("test"));
    for (_, text) in &mut sources {
        text.truncate(text.find("#[cfg(test)]\nmod tests {").unwrap_or(text.len()));
    }
    sources.sort();
    sources
}

/// Parses a file's catalog. Each of its groups begins with a comment, whose first sentence is the title.
fn groups_of(source: &str) -> Vec<Group> {
    let Some((_, rest)) = source.split_once("message_catalog! {\n    //") else {
        return Vec::new();
    };
    let (catalog, _) = rest.split_once("\n}").expect("the catalog ends");
    let joined: String = format!("//{catalog}").split("\\\n").map(str::trim_start).collect();
    let mut groups: Vec<Group> = Vec::new();
    for line in joined.replace("\n        ", " ").lines().map(str::trim) {
        if let Some(comment) = line.strip_prefix("// ") {
            let title = comment.split('.').next().unwrap_or_default().to_owned();
            groups.push(Group { title, messages: Vec::new() });
        } else if !line.is_empty() {
            let group = groups.last_mut().expect("the catalog begins with a comment");
            group
                .messages
                .push(message_of(line).unwrap_or_else(|| panic!("not a message: {line}")));
        }
    }
    groups
}

/// Returns the code and the text of a catalog's entry. Expressions after the text fill its `{}`,
/// which become the arguments that they use.
fn message_of(entry: &str) -> Option<(String, String)> {
    let (head, rest) = entry.split_once(") = \"")?;
    let (start, arguments) = head.rsplit_once('(')?;
    let rest = rest.replace("\\\"", "\0");
    let (text, expressions) = rest.split_once('"')?;
    let words = expressions.split(|it: char| !it.is_alphanumeric() && it != '_');
    let used = words.filter(|word| !word.is_empty() && arguments.split(", ").any(|it| it == *word));
    let fill = |text: String, name| text.replacen("{}", &format!("{{{name}}}"), 1);
    Some((start.rsplit(' ').next()?.to_owned(), used.fold(text.replace('\0', "\""), fill)))
}

fn table(group: &Group) -> String {
    let mut table = format!("\n### {}\n\n| Code | Message |\n|---|---|\n", group.title);
    for (code, text) in &group.messages {
        let text = text.replace("{{", "{").replace("}}", "}").replace('|', "\\|");
        // Outside code spans, Markdown would take these for tags and links.
        let escape = |(index, part): (usize, &str)| match index % 2 {
            0 => part.replace('<', "\\<").replace('[', "\\["),
            _ => part.to_owned(),
        };
        let parts: Vec<_> = text.split('`').enumerate().map(escape).collect();
        table += &format!("| `{code}` | {} |\n", parts.join("`"));
    }
    table
}
