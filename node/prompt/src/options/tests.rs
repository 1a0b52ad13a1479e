use super::*;

fn job(options: &[(&str, &str)]) -> Result<wire::TextToImage, String> {
    let mut image = wire::TextToImage::default();
    for (name, text) in options {
        match *name {
            "control_image" => image.control.get_or_insert_default().image = (*text).to_owned(),
            name => set(&mut image, name, text).map_err(|error| error.to_string())?,
        }
    }
    normalize(&mut image).map_err(|error| error.to_string())?;
    Ok(image)
}

fn texts(image: &wire::TextToImage) -> String {
    let pairs = values(image).into_iter().map(|(name, it)| format!("{name}={}", text_of(&it)));
    pairs.collect::<Vec<_>>().join(" ")
}

#[test]
fn explicit_defaults_leave_a_job_as_it_was_before_there_were_options() {
    let defaults = [
        ("sampler", "Euler"),
        ("scheduler", "Automatic"),
        ("noise", "philox"),
        ("control_start", "0"),
        ("control_end", "1"),
        ("control_preprocess", "none"),
    ];
    assert_eq!(job(&defaults), Ok(wire::TextToImage::default()));
}

#[test]
fn a_job_stores_our_names_and_the_defaults_and_its_values_give_it_again() {
    let image = job(&[
        ("sampler", "DPM++ 2M SDE"),
        ("scheduler", "SGM Uniform"),
        ("noise", "CPU"),
        ("control", " union "),
        ("control_image", "ab"),
        ("control_preprocess", "canny"),
        ("upscale", "1.5"),
        ("upscale_control", "tile:0.85"),
    ]);
    let image = image.expect("valid");
    let expected = "sampler=dpmpp_2m_sde scheduler=sgm_uniform noise=torch control=union:1 \
        control_preprocess=canny canny_low=100 canny_high=200 upscale=1.5 upscale_strength=0.33 \
        upscale_steps=5 upscale_sampler=dpmpp_2m_sde upscale_scheduler=beta \
        upscale_control=tile:0.85";
    assert_eq!(texts(&image), expected);
    let mut again = Vec::from_iter(expected.split(' ').filter_map(|pair| pair.split_once('=')));
    again.push(("control_image", "ab"));
    assert_eq!(job(&again), Ok(image));
}

/// Programs and the web UI's translations read them instead of the message.
#[test]
fn the_arguments_of_a_conflict_name_its_reason() {
    let mut image = wire::TextToImage::default();
    set(&mut image, "denoise", "0.5").expect("valid");
    let error = normalize(&mut image).expect_err("no input image");
    assert_eq!(error.expected, "an input image for denoise, outpainting and the options of a mask");
}

#[test]
fn an_error_names_the_option_and_what_is_valid() {
    let check = |options: &[(&str, &str)], expected: &str| {
        let error = job(options).expect_err(expected);
        assert!(error.starts_with(expected), "{error}");
    };
    check(&[("sampler", "heun")], "sampler: expected one of euler, res_multistep, dpmpp_2m,");
    check(&[("shift", "NaN")], "shift: expected a number from 0.1 to 20, got \"NaN\"");
    check(&[("control", "union:0")], "control: expected NAME or NAME:SCALE");
    check(&[("control", "union")], "control_image: the ControlNet needs an image; add one");
    check(
        &[("control_image", "ab")],
        "control: a control image or option needs a ControlNet; name",
    );
    check(&[("upscale_width", "256")], "upscale_height: the final size needs both sides; add");
    check(&[("upscale_steps", "4")], "upscale: the upscaling options need it; set");
    check(&[("upscale", "2"), ("upscale_width", "256")], "upscale: cannot be combined with");
    let controlled = |more| [("control", "union"), ("control_image", "ab"), more];
    check(&controlled(("control_start", "1")), "control_start: expected less than");
    check(&controlled(("canny_low", "50")), "control_preprocess: canny_low and canny_high need");
    check(&[("denoise", "0.5")], "image: denoise, outpainting and the mask options need an input");
}

#[test]
fn values_that_bypass_the_setter_are_checked_too() {
    for shift in [f64::NAN, f64::INFINITY, -1.0, 21.0] {
        let sampling = Some(wire::Sampling { shift, ..Default::default() });
        assert!(normalize(&mut wire::TextToImage { sampling, ..Default::default() }).is_err());
    }
}

#[test]
fn an_upscale_rounds_to_16_pixels_and_names_the_largest_factor() {
    let size = |factor, first| output_size(&job(&[("upscale", factor)]).expect("valid"), first);
    assert_eq!(size("1.3", (512, 768)), Ok((672, 992)));
    assert_eq!(size("2", (1024, 0)), Ok((2048, 0)));
    let error = size("2", (1328, 1024)).expect_err("too large").to_string();
    assert!(error.contains("at most 1.54 for 1328x1024"), "{error}");
    assert_eq!(size("1.54", (1328, 1024)), Ok((2048, 1584)));
}

#[test]
fn every_row_has_help_and_stores_what_its_schema_allows() {
    assert!(basic().chain(named()).all(|row| !row.help.is_empty()));
    for option in named() {
        let schema = option.schema();
        let is_valid = |value: &Value| {
            set(&mut wire::TextToImage::default(), option.name, &text_of(value)).is_ok()
        };
        assert!(option.default.is_none() || is_valid(&option.default_value()), "{}", option.name);
        assert!(schema["enum"].as_array().into_iter().flatten().all(is_valid), "{}", option.name);
        let Some((min, max)) = schema["minimum"].as_f64().zip(schema["maximum"].as_f64()) else {
            continue;
        };
        let valid = [min - 1.0, min, max, max + 1.0].map(|it| is_valid(&it.into()));
        assert_eq!(valid, [false, true, true, false], "{}", option.name);
        let mut image = wire::TextToImage::default();
        set(&mut image, option.name, &max.to_string()).expect("valid");
        assert_eq!(texts(&image), format!("{}={max}", option.name));
        assert_eq!((level(&image), kind(&image)), (option.level, option.kind));
    }
}

/// Otherwise an older engine would accept a job with a newer option, and ignore the option.
#[test]
fn options_share_a_kind_exactly_if_they_share_a_level() {
    for (a, b) in named().flat_map(|a| named().map(move |b| (a, b))) {
        assert_eq!(a.level == b.level, a.kind == b.kind, "{} and {}", a.name, b.name);
    }
    let released = named().filter(|option| option.level == LEVEL);
    assert_eq!(released.count(), 18, "a new option needs `since` with a new level and kind");
}

#[test]
fn a_schema_has_a_default_only_if_any_request_may_send_it() {
    let schema = |name| parameter(name).expect(name).schema();
    assert_eq!(schema("priority")["default"], 5);
    assert_eq!(schema("canny_low")["description"], "Lower threshold of canny. The default is 100");
    assert!(["strength", "canny_low", "noise"].iter().all(|it| schema(it)["default"].is_null()));
    let strength = parameter("strength").expect("a row").default_value();
    assert_eq!(strength, crate::infotext::STRENGTH_DEFAULT);
}
