//! Every field of OpenAI's API that would change the image is honoured, refused or reported.

use super::*;

const GENERATIONS: &str = "/v1/images/generations";

/// Returns the response, the size of its job and the fields that have a warning.
async fn generate(mut body: Value) -> (Value, (u32, u32), Vec<String>) {
    let door = door().risen();
    door.with_worker();
    body["prompt"] = json!("a cat");
    let response = door.drawn(post(GENERATIONS, &body)).await;
    assert_eq!(response.status, StatusCode::OK, "{:?}", response.body);
    let state = door.log.view.borrow().state.clone();
    let (_, job) = state.jobs().next().expect("present");
    let job = spec_of(&job.submit);
    let response = response.json();
    let warnings = response["warnings"].as_array().expect("present").iter();
    let fields =
        warnings.map(|warning| warning["field"].as_str().expect("present").to_owned()).collect();
    (response, (job.width, job.height), fields)
}

#[tokio::test(start_paused = true)]
async fn dall_e_names_return_a_url_beside_the_bytes() {
    for (body, keys) in [
        (json!({ "model": "dall-e-3" }), (true, true)),
        (json!({ "model": "dall-e-3", "response_format": "b64_json" }), (false, true)),
        (json!({ "model": "dall-e-2", "response_format": "url" }), (true, false)),
        (json!({ "model": "gpt-image-1" }), (false, true)),
    ] {
        let item = generate(body.clone()).await.0["data"][0].clone();
        assert_eq!((item["url"].is_string(), item["b64_json"].is_string()), keys, "{body}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_size_fields_of_other_servers_are_honoured_or_reported() {
    for (body, warned) in [
        (json!({ "width": 64, "height": "192" }), ""),
        (json!({ "image_size": "64x192" }), ""),
        (json!({ "image_size": { "width": 64, "height": 192 }, "aspect_ratio": "1:3" }), ""),
        (json!({ "size": "64x192", "width": 64, "height": 100 }), "height"),
        (json!({ "size": "64x192", "image_size": "2K" }), "image_size"),
        (json!({ "size": "64x192", "aspect_ratio": "16:9" }), "aspect_ratio"),
    ] {
        let (_, size, fields) = generate(body.clone()).await;
        assert_eq!((size, fields.concat().as_str()), ((64, 192), warned), "{body}");
    }
    let invalid = door().post(GENERATIONS, &json!({ "prompt": "a cat", "width": 50 })).await;
    assert_eq!(invalid.json()["error"]["param"], "width");
}

#[tokio::test(start_paused = true)]
async fn fields_without_an_effect_are_reported() {
    let neutral = json!({ "quality": "standard", "guidance_scale": 0, "negative_prompt": "" });
    assert!(generate(neutral).await.2.is_empty());
    let body =
        json!({ "guidance_scale": 7, "negative_prompt": "fog", "style": "vivid", "mask": "x" });
    assert_eq!(generate(body).await.2, ["guidance_scale", "negative_prompt", "style", "mask"]);
    for level in ["auto", "low"] {
        assert_eq!(generate(json!({ "moderation": level })).await.2, ["moderation"]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_event_of_a_stream_has_the_warnings() {
    let body = json!({ "prompt": "a cat", "stream": true, "quality": "hd" });
    let response = door().risen().drawn(post(GENERATIONS, &body)).await;
    let text = String::from_utf8_lossy(&response.body).into_owned();
    let data =
        text.lines().filter_map(|line| line.strip_prefix("data: ")).next_back().expect("present");
    let event: Value = serde_json::from_str(data).expect("present");
    assert_eq!(event["warnings"][0]["code"], "openai_option_ignored");
}
