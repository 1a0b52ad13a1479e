//! Handles `/sdapi/v1/txt2img`.

use super::hires::Hires;
use super::params::Params;
use super::png_info::Reused;
use super::response::Output;
use super::results::Drawn;
use super::{Name, controlnet, ignored_params};
use crate::error::Problem;
use crate::request::HttpRequest;
use crate::{HttpState, messages};
use atelier_api::{or_default, warning};
use atelier_imaging::webui::Finish;
use atelier_prompt::embed;
use axum::extract::Request;
use axum::response::Response;

pub(super) async fn handle(http: &HttpState, request: Request) -> Result<Response, Problem> {
    let (mut call, mut fields, body) = HttpRequest::fields_with_pictures(http, request).await?;
    let name = Name::read(http, &mut call, &mut fields, &body)?;
    drop(body);
    ignored_params::accept_aliases(&mut fields);
    let (reused, mut fields) = Reused::read(http, fields).await?;
    let defaults = http.gateway.models.model_defaults().await;
    let mut warnings = Vec::new();
    let units = controlnet::take_units(&mut fields, &mut warnings);
    let side_multiple = name.side_multiple(http, &call).await?;
    let mut params = Params::read(http, &reused, &mut fields, side_multiple);
    if reused.parameters.needs_input_image() {
        params.order.job.warnings.push(warning("infotext", messages::input_image_missing()));
    }
    // A unit without an image gets the enlarged one, in the second pass.
    let (first, second): (Vec<_>, Vec<_>) = units.into_iter().partition(|it| it.image.is_some());
    let (unit, tile) =
        (controlnet::only(&mut fields, first), controlnet::only(&mut fields, second));
    let (has_tile, tile_has_pass) = (tile.is_some(), tile.as_ref().is_some_and(|it| it.passes.1));
    let tile = tile.map(|tile| tile.control);
    let hires = Hires::read(http, &defaults, &reused, &mut fields, &mut params, tile);
    match &unit {
        _ if has_tile && (hires.is_none() || !tile_has_pass) => {
            controlnet::refuse(&mut fields, "image: expected the control image, got none");
        }
        Some(unit) if hires.is_some() && !unit.passes.0 => {
            let reason = "a unit for the second pass alone gets the enlarged image; remove its own";
            controlnet::refuse(&mut fields, reason);
        }
        Some(unit) if hires.is_some() && unit.passes.1 && !has_tile => {
            warnings.push(warning("alwayson_scripts", messages::control_first_pass_only()));
        }
        _ => {}
    }
    warnings.extend(reused.parameters.compare_unit(unit.as_ref().map(|it| &it.control)));
    params.order.job.warnings.extend(warnings);
    params.end(fields)?;
    params.set_size(params.frame(params.size));
    if let Some(unit) = unit {
        let place = hires.as_ref().and_then(|it| it.first_place(params.order.image.images));
        name.check_key_limits(http, &call, &params.order, place).await?;
        unit.attach(http, &call, params.frame(params.size), &mut params.order.image).await?;
    }
    call.taken = None;
    params.order.job.idempotency_key = name.key(http, &call).await?;
    let output = match hires {
        Some(hires) => hires.generate(http, &call, &mut params).await?,
        None => {
            let mut output = Output::from(Drawn::of(http, &call, &params.order, None).await?);
            if params.size != (params.order.image.width, params.order.image.height) {
                // A side that was left out is the model's default.
                let own = output.images.first().and_then(|(_, png)| embed::size_of(png));
                let (own, (width, height)) = (own.unwrap_or_default(), params.size);
                let size = (or_default(width, own.0), or_default(height, own.1));
                output.finish(http, &call, Finish::from(params.frame(size))).await?;
            }
            output
        }
    };
    Ok(output.respond(http, &params))
}
