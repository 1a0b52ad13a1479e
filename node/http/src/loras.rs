//! Parses LoRAs from request bodies and prompts.

use super::error::Problem;
use super::fields::Fields;
use super::request::Call;
use super::{Front, ok};
use atelier_proto::client::v1 as wire;
use axum::extract::State;
use axum::response::Response;
use serde_json::{Value, json};

/// What a name in a prompt stands between, as stable-diffusion-webui has it.
const TAG: (&str, char) = ("<lora:", '>');

/// Reads `loras`: a list of objects with `name`, and `weight`, which is 1 where it is left out. In a form, where
/// everything is text, it is that as JSON.
pub(super) fn read(fields: &mut Fields) -> Vec<wire::Lora> {
    let given = match fields.value("loras") {
        None => return Vec::new(),
        Some(Value::String(text)) => serde_json::from_str(text).unwrap_or_default(),
        Some(given) => given.clone(),
    };
    let asked =
        given.as_array().and_then(|asked| asked.iter().map(lora).collect::<Option<Vec<_>>>());
    if asked.is_none() {
        let message = "loras: expected a list such as [{\"name\": \"ink\", \"weight\": 0.8}], got something else";
        fields.fault("loras", message.to_owned(), "value_error");
    }
    asked.unwrap_or_default()
}

fn lora(asked: &Value) -> Option<wire::Lora> {
    let asked = asked.as_object()?;
    if asked.keys().any(|key| !["name", "weight"].contains(&key.as_str())) {
        return None;
    }
    let weight = match asked.get("weight") {
        None | Some(Value::Null) => 1.0,
        Some(weight) => weight.as_f64()?,
    };
    Some(wire::Lora { name: asked.get("name")?.as_str()?.to_owned(), weight, files: None })
}

/// LoRAs as `/api/v1` shows them.
pub(super) fn told(loras: &[wire::Lora]) -> Value {
    loras.iter().map(|lora| json!({ "name": lora.name, "weight": lora.weight })).collect()
}

/// Takes the LoRAs out of a prompt, `<lora:NAME:WEIGHT>`. Of two weights the second is that of the transformer; the first
/// would change the text encoder, which these files do not. One of weight 0 is none.
///
/// # Errors
/// Says which one has a weight that is no number.
pub(super) fn taken_out(prompt: &str) -> Result<(String, Vec<wire::Lora>), String> {
    let (mut text, mut loras, mut rest) = (String::new(), Vec::new(), prompt);
    while let Some((before, behind)) = rest.split_once(TAG.0) {
        let Some((inner, after)) = behind.split_once(TAG.1) else { break };
        let (name, weights) = inner.split_once(':').unwrap_or((inner, "1"));
        let weight = weights.rsplit([':', '=']).next().unwrap_or_default();
        let weight = weight.trim().parse::<f64>().map_err(|_| {
            format!("prompt: expected a weight such as <lora:{name}:0.8>, got <lora:{inner}>")
        })?;
        if weight != 0.0 {
            loras.push(wire::Lora { name: name.trim().to_owned(), weight, files: None });
        }
        text.push_str(before);
        rest = after;
    }
    text.push_str(rest);
    // A prompt without any stays as it was written.
    let text = if text.len() < prompt.len() { text.trim().to_owned() } else { text };
    Ok((text, loras))
}

/// Takes the LoRAs out of the prompt of a call; one that cannot be read is a fault of it.
pub(super) fn of_prompt(fields: &mut Fields, prompt: &str) -> (String, Vec<wire::Lora>) {
    taken_out(prompt).unwrap_or_else(|message| {
        fields.fault("prompt", message, "value_error");
        (prompt.to_owned(), Vec::new())
    })
}

/// The prompt of a call that needs one, without the LoRAs that stand in it, and these.
pub(super) fn prompt(fields: &mut Fields) -> (String, Vec<wire::Lora>) {
    let text = fields.text("prompt").unwrap_or_default();
    let (prompt, loras) = of_prompt(fields, &text);
    if prompt.trim().is_empty() {
        let message = "prompt: expected a string, got nothing; describe the image".to_owned();
        fields.fault("prompt", message, "missing");
    }
    (prompt, loras)
}

/// The prompt with its LoRAs behind it, as [`taken_out`] reads it.
pub(super) fn written_in(asked: &wire::TextToImage) -> String {
    let tags = asked.loras.iter().map(|lora| format!(" <lora:{}:{}>", lora.name, lora.weight));
    std::iter::once(asked.prompt.clone()).chain(tags).collect()
}

/// Handles `/sdapi/v1/loras`: the registered LoRAs and those in the nodes' `loras/` folders.
pub(super) async fn list(State(front): State<Front>, call: Call) -> Response {
    let entry = |wire::LoraEntry { name, .. }| {
        let path = format!("loras/{name}.safetensors");
        json!({ "name": name, "alias": name, "path": path, "metadata": {} })
    };
    match front.gateway.read_loras(&call.context(), false).await {
        Ok(listed) => ok(&listed.loras.into_iter().map(entry).collect()),
        Err(status) => Problem::from(status).sdapi(),
    }
}

/// Handles `/sdapi/v1/refresh-loras`: every node lists its `loras/` folder again.
pub(super) async fn refresh(State(front): State<Front>, call: Call) -> Response {
    match front.gateway.read_loras(&call.context(), true).await {
        Ok(_) => ok(&Value::Null),
        Err(status) => Problem::from(status).sdapi(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lora(name: &str, weight: f64) -> wire::Lora {
        wire::Lora { name: name.to_owned(), weight, files: None }
    }

    #[test]
    fn loras_are_taken_out_of_a_prompt_as_the_webui_does() {
        let check = |prompt: &str, text: &str, loras: &[wire::Lora]| {
            assert_eq!(taken_out(prompt), Ok((text.to_owned(), loras.to_vec())), "{prompt}");
        };
        check("a cat <lora:ink:0.8>", "a cat", &[lora("ink", 0.8)]);
        check(
            "<lora:ink> a cat,<lora:pixel art:-2> old",
            "a cat, old",
            &[lora("ink", 1.0), lora("pixel art", -2.0)],
        );
        check(
            "a cat <lora:ink:0.5:0.7><lora:oil:unet=0.3>",
            "a cat",
            &[lora("ink", 0.7), lora("oil", 0.3)],
        );
        check("a cat <lora:ink:0>", "a cat", &[]);
        check(" a <b> cat, <lora:ink ", " a <b> cat, <lora:ink ", &[]);
        let error = taken_out("a cat <lora:ink:much>").expect_err("no number");
        assert!(error.contains("got <lora:ink:much>"), "{error}");
    }

    #[test]
    fn what_is_written_is_read_back() {
        let prompt = "a cat".to_owned();
        let loras = vec![lora("ink", 0.8), lora("oil", -1.0)];
        let asked = wire::TextToImage { prompt, loras, ..Default::default() };
        let text = written_in(&asked);
        assert_eq!(text, "a cat <lora:ink:0.8> <lora:oil:-1>");
        assert_eq!(taken_out(&text), Ok((asked.prompt, asked.loras)));
    }
}
