//! Refuses quantisation methods that the loader does not implement.

use std::collections::HashSet;
use std::path::Path;

use serde_json::Value;

use super::component::Component;
use crate::config::ConfigError;
use crate::weights::WeightsError;
use crate::weights::files::Files;

const NUNCHAKU: &str = "nunchaku (SVDQuant)";
const SDNQ: &str = "SDNQ";

/// The last part of a tensor's name, and the method that stores it. The most specific come first.
const MARKERS: [(&str, &str); 8] = [
    ("wscales", NUNCHAKU),
    ("smooth_factor", NUNCHAKU),
    ("qzeros", "AWQ or GPTQ"),
    ("qweight", "nunchaku (SVDQuant), AWQ or GPTQ"),
    ("svd_up", SDNQ),
    ("svd_down", SDNQ),
    ("zero_point", SDNQ),
    ("scale", SDNQ),
];

/// Refuses files whose tensor names show an unsupported method.
pub(super) fn check_tensors(component: &Component, files: &Files) -> Result<(), WeightsError> {
    let names: Vec<&str> = files.stored.iter().map(|stored| stored.name.as_str()).collect();
    let Some((name, method)) = find_marker(&names) else { return Ok(()) };
    let reason = format!("it is in the {method} format");
    Err(WeightsError::Quantization { component: component.name, name: name.into(), reason })
}

fn find_marker<'a>(names: &[&'a str]) -> Option<(&'a str, &'static str)> {
    let layers: HashSet<&str> = names.iter().filter_map(|n| n.strip_suffix(".weight")).collect();
    MARKERS.into_iter().find_map(|(marker, method)| {
        // Other models call a norm's only tensor `scale`; SDNQ's is beside a weight.
        let is_marker =
            |(layer, last)| last == marker && (last != "scale" || layers.contains(layer));
        let name = names.iter().find(|name| name.rsplit_once('.').is_some_and(is_marker))?;
        Some((*name, method))
    })
}

/// Refuses a configuration, read from `path`, whose `quantization_config` is not scaled FP8.
pub(super) fn check_config(config: &Value, path: &Path) -> Result<(), ConfigError> {
    let settings = &config["quantization_config"];
    let method = settings["quant_method"].as_str().or(settings["method"].as_str());
    let got = match method.map(str::to_ascii_lowercase).as_deref() {
        _ if settings.is_null() => return Ok(()),
        // These store each weight with a scale that the loader applies.
        Some("fp8" | "fbgemm_fp8") => return Ok(()),
        Some("compressed-tensors") if settings["format"] == "float-quantized" => return Ok(()),
        Some("modelopt") if settings["quant_algo"] == "FP8" => return Ok(()),
        Some("svdquant" | "nunchaku") => NUNCHAKU.into(),
        Some("sdnq") => SDNQ.into(),
        Some(other) => other.into(),
        None => "an unnamed method".into(),
    };
    Err(ConfigError::Unsupported {
        path: path.into(),
        key: "quantization_config",
        got,
        expected: "fp8 or none".into(),
        advice: "this quantisation is not supported; use a BF16, FP8 or GGUF release of the model, without this config.json",
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tensor_names_identify_the_method() {
        let method = |names: &[&str]| find_marker(names).map(|(_, method)| method);
        assert_eq!(method(&["a.qweight", "a.wscales"]), Some(NUNCHAKU));
        assert_eq!(method(&["a.qweight", "a.smooth_factor"]), Some(NUNCHAKU));
        assert_eq!(method(&["a.qweight", "a.qzeros"]), Some("AWQ or GPTQ"));
        for marker in ["a.scale", "a.zero_point", "a.svd_up"] {
            assert_eq!(method(&["a.weight", marker]), Some(SDNQ));
        }
        assert_eq!(method(&["a.weight", "a.weight_scale", "a.scale_weight", "norm.scale"]), None);
    }

    #[test]
    fn a_configuration_may_name_only_a_supported_method() {
        let check = |settings| {
            let config = json!({ "quantization_config": settings });
            check_config(&config, Path::new("config.json")).map_err(|error| error.to_string())
        };
        assert_eq!(check(Value::Null), Ok(()));
        assert_eq!(check(json!({ "quant_method": "fp8" })), Ok(()));
        for (settings, name) in [
            (json!({ "quant_method": "sdnq" }), SDNQ),
            (json!({ "method": "svdquant" }), NUNCHAKU),
            (json!({ "quant_method": "bitsandbytes" }), "bitsandbytes"),
            (json!({ "load_in_4bit": true }), "unnamed"),
        ] {
            let text = check(settings).expect_err("the method is not supported");
            assert!(text.contains(name) && text.contains("BF16"), "{text}");
        }
    }
}
