//! Handles `/sdapi/v1/txt2img`.

use super::hires::Hires;
use super::params::{Params, frame};
use super::response::Output;
use super::results::Drawn;
use super::{Name, png_info};
use crate::Front;
use crate::error::Problem;
use crate::request::Call;
use atelier_api::{or_default, png_header};
use atelier_imaging::webui::Finish;
use axum::extract::Request;
use axum::response::Response;

pub(super) async fn handle(front: &Front, request: Request) -> Result<Response, Problem> {
    // Clients send images for scripts, though none is used here.
    let (mut call, mut fields, body) = Call::fields_with_pictures(front, request).await?;
    let name = Name::read(front, &call, &mut fields, &body)?;
    drop(body);
    let of_infotext = png_info::fill(&mut fields, &front.model_name());
    let drawer = front.gateway.model_defaults().await;
    let mut params = Params::read(front, &drawer, &mut fields);
    params.order.warnings.extend(of_infotext);
    let hires = Hires::read(&drawer, &mut fields, &mut params);
    fields.end()?;
    call.taken = None;
    params.set_size(frame(params.size));
    params.order.key = Some(name.key(front, &call).await?);
    let output = match hires {
        Some(hires) => hires.generate(front, &call, &params).await?,
        None => {
            let mut output = Output::from(Drawn::of(front, &call, &params.order, None).await?);
            if params.size != (params.order.width, params.order.height) {
                // A side that was left out is the model's default.
                let own = output.images.first().and_then(|(_, png)| png_header::size_of(png));
                let (own, (width, height)) = (own.unwrap_or_default(), params.size);
                let size = (or_default(width, own.0), or_default(height, own.1));
                output.finish(front, &call, Finish::from(frame(size))).await?;
            }
            output
        }
    };
    Ok(output.respond(front, &params))
}
