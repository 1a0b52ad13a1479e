use super::*;
use proptest::prelude::*;

#[track_caller]
fn check(source: &str, text: &str, lost: &[Lost]) {
    check_loras(source, text, &[], lost);
}

#[track_caller]
fn check_loras(source: &str, text: &str, loras: &[(&str, f64)], lost: &[Lost]) {
    let prompt = parse(source).expect("valid syntax");
    let found: Vec<_> = prompt.loras.iter().map(|lora| (lora.name.as_str(), lora.weight)).collect();
    assert_eq!((prompt.text.as_str(), found.as_slice()), (text, loras));
    assert_eq!(prompt.lost, lost.iter().cloned().collect());
}

#[test]
fn syntax_is_removed_and_lost_effects_are_reported() {
    check("(a fox:1.0) in snow", "a fox in snow", &[]);
    check("a (red: 1.3 ) fox, (1girl:2)", "a red fox, 1girl", &[Lost::Weight]);
    check("a (((red))) fox, [blurry], (sharp)", "a red fox, blurry, sharp", &[Lost::Weight]);
    check("((狐狸), snow:0.8)", "狐狸, snow", &[Lost::Weight]);
    check("a [fox:wolf:0.5] [old::9] [cat|dog]", "a wolf old cat", &[Lost::Schedule]);
    check("a fox BREAK snow,\nBREAK night BREAK", "a fox, snow, night", &[Lost::Break]);
    check("a fox AND a wolf", "a fox AND a wolf", &[Lost::And]);
    check("a fox <hypernet:ink:1>", "a fox", &[Lost::Hypernetwork]);
    check(r"\(fox\), \[1\] a\\b \n", r"(fox), [1] a\b \n", &[]);
}

#[test]
fn prose_is_kept() {
    for prompt in [
        "a fox (a young one) in snow",
        "a poster (4:3) of a clock (at 10:30)",
        "apples (count: 1) at [12:30] sharp",
    ] {
        check(prompt, prompt, &[Lost::Weight]);
    }
    for prompt in [" 1) a smile :) [ ", "BREAKFAST", "signs: \"BREAK (now:1.5)\", “((开))”"] {
        check(prompt, prompt, &[]);
    }
}

#[test]
fn a_prompt_in_json_is_kept() {
    let json = r#"{"grid": [[1, 2], [3, 4]], "text": ["a|b", "c:\\d"]}"#;
    check_loras(&format!("{json} <lora:ink>"), json, &[("ink", 1.0)], &[]);
}

#[test]
fn lora_tags_are_read_as_the_webui_reads_them() {
    let second = |weight: &str| Lost::SecondLoraWeight("ink".into(), weight.into());
    let argument = |text: &str| Lost::LoraArgument("ink".into(), text.into());
    for (tag, weight, lost) in [
        ("<lora:ink:0.8>", 0.8, vec![]),
        ("< LoRA : ink : .8 >", 0.8, vec![]),
        ("<lora：ink：0.8>", 0.8, vec![]),
        ("<lyco:ink>", 1.0, vec![]),
        ("<lora:ink:-2:-2>", -2.0, vec![]),
        ("<lora:ink:unet=0.3>", 0.3, vec![]),
        ("<lora:ink:te=0.3>", 0.3, vec![]),
        ("<lora:ink:0:1>", 1.0, vec![second("1")]),
        ("<lora:ink:unet=0.7:te=0.5>", 0.7, vec![second("0.7")]),
        ("<lora:ink:0.8:dyn=8>", 0.8, vec![argument("dyn=8")]),
        ("<lora:ink:1:1:8>", 1.0, vec![argument("8")]),
        ("<lora:ink:0.8:MIDD:stop=5>", 0.8, vec![argument("MIDD"), argument("stop=5")]),
    ] {
        check_loras(&format!("a cat {tag}"), "a cat", &[("ink", weight)], &lost);
    }
    let two = [("ink", 1.0), ("pixel art", -2.0)];
    check_loras("<lora:ink> a cat,<lora:pixel art:-2> old", "a cat, old", &two, &[]);
    check("a cat <lora:ink:0>", "a cat", &[]);
    check("a cat <lora:ink:1:0>", "a cat", &[second("0")]);
    for tag in ["lora:ink:much", "lora:ink:0,8", "lora:ink:unet=NaN"] {
        assert_eq!(parse(&format!("<{tag}>")), Err(SyntaxError::LoraWeight(tag.into())));
    }
}

#[test]
fn other_tools_syntax_is_reported() {
    check(
        "a cat <embed:easy> <break>",
        "a cat",
        &["<break>", "<embed:easy>"].map(|it| Lost::Removed(it.into())),
    );
    for syntax in
        ["<random:a,b>", "<fromto[0.5]>", "{red|blue}", "__colour__", "embedding:x", "<lora:ink"]
    {
        let prompt = parse(&format!("a cat {syntax}")).expect("valid syntax");
        assert!(prompt.text.ends_with(syntax), "{prompt:?}");
        assert!(prompt.lost.contains(&Lost::ReadAsWords(syntax.into())), "{prompt:?}");
    }
    for prose in ["a <b> cat", "1 < x: 2 > 1", "<https://a.example>", "<3 {x} ____"] {
        check(prose, prose, &[]);
    }
}

#[test]
fn the_block_of_stable_diffusion_cpp_is_json() {
    let prompt =
        parse(r#"a cat<sd_cpp_extra_args>{"seed": 7, "x": "<lora:a>"}</sd_cpp_extra_args>"#);
    let prompt = prompt.expect("valid syntax");
    assert_eq!((prompt.text.as_str(), &prompt.extra_args["seed"]), ("a cat", &Value::from(7)));
    for broken in ["<sd_cpp_extra_args>{}", "<sd_cpp_extra_args>[1]</sd_cpp_extra_args>"] {
        assert!(matches!(parse(broken), Err(SyntaxError::ExtraArgs(_))), "{broken}");
    }
}

#[test]
fn reports_are_few_and_short() {
    let arguments: String = (0..2000).map(|at| format!(":x{at}")).collect();
    let prompt = parse(&format!("a <lora:{}:1{arguments}>", "n".repeat(8000))).expect("valid");
    assert!(prompt.lost.contains(&Lost::More));
    assert_eq!(prompt.lost.len(), 17);
    assert!(format!("{:?}", prompt.lost).len() < 8000);
}

#[test]
fn the_values_of_all_blocks_are_limited_together() {
    let block = format!("<sd_cpp_extra_args>{{\"a\":[{}0]}}</sd_cpp_extra_args>", "0,".repeat(600));
    assert!(parse(&block).is_ok());
    let refused = SyntaxError::ExtraArgs("more than 1000 values".into());
    assert_eq!(parse(&block.repeat(2)), Err(refused));
}

/// A parser that searches the rest of the prompt at each of these does not finish.
#[test]
fn a_long_prompt_of_unclosed_syntax_is_unchanged() {
    for unclosed in ["“", "<lora:", "(", "{"] {
        let source = unclosed.repeat(200_000);
        assert!(parse(&source).is_ok_and(|prompt| prompt.text == source), "{unclosed}");
    }
}

#[test]
fn an_open_tag_does_not_take_the_tag_that_follows_it() {
    for text in ["a cat <lora:pen", "a cat <embed:x", "a cat <hypernet:"] {
        let prompt = parse(&format!("{} <lora:ink:0.5>", escaped(text))).expect("valid syntax");
        let loras: Vec<_> = prompt.loras.iter().map(|it| (it.name.as_str(), it.weight)).collect();
        assert_eq!((prompt.text.as_str(), loras), (text, vec![("ink", 0.5)]));
    }
    assert_eq!(escaped("1 < 2, a <b"), "1 < 2, a <b");
}

proptest! {
    #[test]
    fn an_escaped_text_is_read_back(
        text in r#"([a1é,:|"“”{}<>()\[\]\\ \n]|BREAK|Negative prompt:|<lora:a:1>|:1\.0\)|<sd_cpp_extra_args>){0,12}"#
    ) {
        let written = format!("{} <lora:ink:2>\nSteps: 1, Seed: 1, Size: 1x1", escaped(&text));
        let read = infotext::read(&written);
        let prompt = parse(read["Prompt"].as_str().expect("a text")).expect("valid syntax");
        prop_assert_eq!((prompt.text, prompt.loras.len()), (text, 1));
    }
}
