//! Handles `/sdapi/v1/txt2img`.

use super::hires::Hires;
use super::params::{Params, frame};
use super::png_info::Reused;
use super::response::Output;
use super::results::Drawn;
use super::{Name, ignored_params};
use crate::error::Problem;
use crate::request::HttpRequest;
use crate::{HttpState, messages};
use atelier_api::{or_default, png_header, warning};
use atelier_imaging::webui::Finish;
use axum::extract::Request;
use axum::response::Response;

pub(super) async fn handle(http: &HttpState, request: Request) -> Result<Response, Problem> {
    // Clients send images for scripts, though none is used here.
    let (mut call, mut fields, body) = HttpRequest::fields_with_pictures(http, request).await?;
    let name = Name::read(http, &call, &mut fields, &body)?;
    drop(body);
    ignored_params::accept_aliases(&mut fields);
    let reused = Reused::fill(&mut fields);
    let defaults = http.gateway.model_defaults().await;
    let mut params = Params::read(http, &reused, &mut fields);
    if reused.needs_input_image() {
        params.order.job.warnings.push(warning("infotext", messages::input_image_missing()));
    }
    let hires = Hires::read(http, &defaults, &mut fields, &mut params);
    params.end(fields)?;
    call.taken = None;
    params.set_size(frame(params.size));
    params.order.job.idempotency_key = name.key(http, &call).await?;
    let output = match hires {
        Some(hires) => hires.generate(http, &call, &params).await?,
        None => {
            let mut output = Output::from(Drawn::of(http, &call, &params.order, None).await?);
            if params.size != (params.order.image.width, params.order.image.height) {
                // A side that was left out is the model's default.
                let own = output.images.first().and_then(|(_, png)| png_header::size_of(png));
                let (own, (width, height)) = (own.unwrap_or_default(), params.size);
                let size = (or_default(width, own.0), or_default(height, own.1));
                output.finish(http, &call, Finish::from(frame(size))).await?;
            }
            output
        }
    };
    Ok(output.respond(http, &params))
}
