//! The ControlNet extension: its units in `alwayson_scripts`, and its lists.
//!
//! Source: Mikubill/sd-webui-controlnet, the "API" page of its wiki.

use super::ignored_params::{is_nothing, is_set};
use super::img2img::{bytes_of, unreadable};
use super::params::flag;
use crate::error::Problem;
use crate::fields::Fields;
use crate::generate::read_option;
use crate::request::HttpRequest;
use crate::routes::{Route, get};
use crate::schema::{any, map};
use crate::source::{self, Picture};
use crate::{HttpState, messages, ok};
use atelier_api::warning;
use atelier_imaging::webui::{Frame, Resize};
use atelier_imaging::{decode, flatten, flatten_map, to_png};
use atelier_proto::client::v1 as wire;
use axum::extract::State;
use serde_json::{Map, Value, json};

const FIELD: &str = "alwayson_scripts";
/// The preprocessors. All but `canny` pass the image on as it is.
const MODULES: [&str; 5] = ["none", "canny", "tile_resample", "inpaint", "inpaint_only"];
/// A unit's fields that do not change the image here. Edges are detected at the image's own size.
const HARMLESS: &str = "low_vram lowvram processor_res pixel_perfect save_detected_map is_ui \
    input_mode output_dir threshold_a threshold_b inpaint_crop_input_image union_control_type \
    pulid_mode";

pub(super) fn routes() -> Vec<Route> {
    fn models(http: &HttpState) -> Vec<String> {
        http.gateway.adapters.controlnets().controlnets.into_iter().map(|it| it.name).collect()
    }
    let model_list = async |State(http)| ok(&json!({ "model_list": models(&http) }));
    let types = async |State(http)| {
        let all = json!({
            "module_list": MODULES,
            "model_list": models(&http),
            "default_option": "none",
            "default_model": "None",
        });
        ok(&json!({ "control_types": { "All": all } }))
    };
    let modules = async || ok(&json!({ "module_list": MODULES, "module_detail": {} }));
    let version = async || ok(&json!({ "version": 3 }));
    let settings = async || ok(&json!({ "control_net_unit_count": 2 }));
    let routes: [Route; 5] = [
        get("/controlnet/version", version).named("controlnetGetVersion", "The API's version"),
        get("/controlnet/model_list", model_list).named("controlnetListModels", "The ControlNets"),
        get("/controlnet/module_list", modules).named("controlnetListModules", "The preprocessors"),
        get("/controlnet/control_types", types).named("controlnetListTypes", "Both lists by type"),
        get("/controlnet/settings", settings).named("controlnetGetSettings", "The number of units"),
    ];
    let response =
        || map(any()).about("As the ControlNet extension responds").named("ControlNetInfo");
    routes.map(|route| route.returns(response)).into()
}

/// An enabled unit.
pub(super) struct Unit {
    /// Without its image.
    pub(super) control: wire::Control,
    pub(super) image: Option<Picture>,
    pub(super) inpaints: bool,
    /// Whether `hr_option` includes the first pass, and the second.
    pub(super) passes: (bool, bool),
    resize: Resize,
}

/// Takes the enabled units out of a request, and leaves its other scripts.
pub(super) fn take_units(fields: &mut Fields, warnings: &mut Vec<wire::Warning>) -> Vec<Unit> {
    let is_ours = |name: &String| name.eq_ignore_ascii_case("controlnet");
    let scripts = fields.value(FIELD).and_then(Value::as_object);
    let Some(name) = scripts.and_then(|it| it.keys().find(|name| is_ours(name))).cloned() else {
        return Vec::new();
    };
    let mut scripts = fields.take(FIELD).unwrap_or_default();
    let script = scripts.as_object_mut().and_then(|scripts| scripts.remove(&name));
    fields.fill(FIELD, scripts);
    let units = script.filter(is_set).map(|mut script| script.get_mut("args").map(Value::take));
    let units: Vec<Map<String, Value>> =
        match units.map(|units| serde_json::from_value(units.unwrap_or_default())) {
            None => Vec::new(),
            Some(Ok(units)) => units,
            Some(Err(_)) => {
                refuse(fields, "args: expected a list of objects, one for each unit");
                Vec::new()
            }
        };
    let read = |unit| {
        let mut unit = Fields::of(unit);
        let read = Unit::read(&mut unit, warnings);
        unit.end().map_err(|problem| refuse(fields, &problem.message)).ok().and(read)
    };
    units.into_iter().filter_map(read).collect()
}

/// Notes a fault of the units.
pub(super) fn refuse(fields: &mut Fields, reason: &str) {
    fields.fault(FIELD, format!("ControlNet: {reason}"), "value_error");
}

/// Returns the only unit of a pass.
pub(super) fn only(fields: &mut Fields, mut units: Vec<Unit>) -> Option<Unit> {
    if units.len() > 1 {
        refuse(fields, &format!("expected one enabled unit for a pass, got {}", units.len()));
    }
    units.pop()
}

impl Unit {
    fn read(unit: &mut Fields, warnings: &mut Vec<wire::Warning>) -> Option<Unit> {
        let (image, mask) = images(unit);
        let (model, weight) = (unit.text("model").unwrap_or_default(), unit.float("weight"));
        if !flag(unit, "enabled", true) || weight == Some(0.0) {
            return None;
        }
        if is_nothing(&model) {
            warnings.push(warning(FIELD, messages::control_without_model()));
            return None;
        }
        let module = unit.text("module").filter(|it| !is_nothing(it)).unwrap_or("none".to_owned());
        if !MODULES.contains(&module.as_str()) {
            let (known, hint) = (MODULES.join(", "), "send a depth or pose map with none");
            let message = format!("module: expected one of {known}, got {module:?}; {hint}");
            unit.fault("module", message, "value_error");
        }
        // The extension's names end with a hash in brackets.
        let name = model.rsplit_once(" [").map_or(model.as_str(), |(name, _)| name);
        unit.take("model");
        unit.fill("model", format!("{name}:{}", weight.unwrap_or(1.0)).into());
        let mut job = wire::TextToImage::default();
        read_option(unit, "model", "control", &mut job);
        read_option(unit, "guidance_start", "control_start", &mut job);
        read_option(unit, "guidance_end", "control_end", &mut job);
        let mut control = job.control.unwrap_or_default();
        if module == "canny" {
            // Clients send -1 for the default.
            let mut level = |name, default| {
                let level = unit.float(name).filter(|it| *it >= 0.0);
                level.map_or(default, |it| it.clamp(1.0, 255.0) as u32)
            };
            let (a, b) = (level("threshold_a", 100), level("threshold_b", 200));
            (control.canny_low, control.canny_high) = (a.min(b), a.max(b));
            control.preprocess.clone_from(&module);
        }
        let (resize, passes) = (resize(unit), passes(unit));
        let is_harmless = |name: &str, value: &Value| match name {
            "control_mode" => value == "Balanced" || !is_set(value),
            name => !is_set(value) || HARMLESS.split(' ').any(|harmless| harmless == name),
        };
        let ignored = unit.unread(is_harmless).into_iter().chain(mask.then(|| "mask".to_owned()));
        warnings.extend(ignored.map(|name| warning(FIELD, messages::control_option_ignored(name))));
        Some(Unit { control, image, inpaints: module.starts_with("inpaint"), passes, resize })
    }

    /// Adds the unit to a job of this frame, and stores its image.
    pub(super) async fn attach(
        self,
        http: &HttpState,
        call: &HttpRequest,
        frame: Frame,
        job: &mut wire::TextToImage,
    ) -> Result<(), Problem> {
        let Unit { control, mut image, resize, .. } = self;
        // Without a size, the job gets that of the image.
        if frame.size.0 > 0 && frame.size.1 > 0 {
            let file = bytes_of(http, call, image).await?;
            let is_map = control.preprocess.is_empty();
            let fit = move |file: bytes::Bytes| {
                let input = decode(&file).map_err(|error| unreadable(FIELD, error))?;
                let input = if is_map { flatten_map(&input) } else { flatten(&input) };
                Ok::<_, Problem>(Picture::Sent(to_png(&frame.prepare(&input, resize).image)))
            };
            image = http.gateway.requests.beside(move || Ok(file.map(fit).transpose())).await??;
        }
        job.control = Some(control);
        http.attach_control_image(call, image, job).await
    }
}

/// Returns a unit's image, and whether it has a mask.
fn images(unit: &mut Fields) -> (Option<Picture>, bool) {
    let mut has_mask = ["mask", "mask_image"].iter().any(|it| unit.value(it).is_some_and(is_set));
    // The webui's canvas sends both in one object.
    if unit.value("image").is_some_and(Value::is_object) {
        let mut both = unit.take("image").unwrap_or_default();
        has_mask |= is_set(&both["mask"]);
        unit.fill("image", both["image"].take());
    }
    let [image, older] = ["image", "input_image"].map(|name| source::picture(unit, name));
    (image.or(older), has_mask)
}

/// Reads a field that is a position in a list, or one of the names at that position.
fn choice(unit: &mut Fields, field: &str, names: [&[&str]; 3], default: usize) -> usize {
    let Some(value) = unit.value(field) else { return default };
    let is_chosen = |at: &usize| *value == *at || names[*at].iter().any(|name| value == name);
    let found = (0..names.len()).find(is_chosen);
    if found.is_none() {
        let known = names.map(|names| names[0]).join(", ");
        unit.fault(field, format!("{field}: expected one of {known}, got {value}"), "value_error");
    }
    found.unwrap_or(default)
}

fn resize(unit: &mut Fields) -> Resize {
    let names: [&[&str]; 3] = [
        &["Just Resize"],
        &["Crop and Resize", "Scale to Fit (Inner Fit)", "Inner Fit (Scale to Fit)"],
        &["Resize and Fill", "Envelope (Outer Fit)", "Outer Fit (Shrink to Fit)"],
    ];
    [Resize::Stretch, Resize::Crop, Resize::Pad][choice(unit, "resize_mode", names, 1)]
}

fn passes(unit: &mut Fields) -> (bool, bool) {
    let names: [&[&str]; 3] = [&["Both"], &["Low res only"], &["High res only"]];
    [(true, true), (true, false), (false, true)][choice(unit, "hr_option", names, 0)]
}
