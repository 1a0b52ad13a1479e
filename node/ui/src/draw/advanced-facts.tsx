/** A job's sampling, ControlNet and upscaling parameters, as rows of the image viewer's list. */

import { t } from "../texts";
import type { Job } from "../wire";
import { displayName } from "./advanced-text";
import { SourcePicture } from "./picture";

export function AdvancedFacts({ job }: { job: Job }) {
  const texts = t.value;
  const named = (name: string | undefined) => name && displayName(name);
  const isUpscaled = job.upscale !== undefined || job.upscale_width !== undefined;
  const hasRange = job.control_start !== undefined || job.control_end !== undefined;
  const canny = `${texts.canny}, ${job.canny_low ?? 100}–${job.canny_high ?? 200}`;
  const rows: [string, string | number | false | undefined][] = [
    [texts.sampler, named(job.sampler)],
    [texts.scheduler, named(job.scheduler)],
    [texts.shift, job.shift],
    [texts.noise, job.noise],
    ["ControlNet", job.control],
    [texts.controlRange, hasRange && `${job.control_start ?? 0}–${job.control_end ?? 1}`],
    [texts.control_preprocess, job.control_preprocess === "canny" && canny],
    [texts.sizeBeforeUpscaling, isUpscaled && job.width > 0 && `${job.width} × ${job.height}`],
    [texts.upscale, job.upscale],
    [texts.upscale_strength, job.upscale_strength],
    [texts.upscale_steps, job.upscale_steps],
    [texts.upscale_sampler, named(job.upscale_sampler)],
    [texts.upscale_scheduler, named(job.upscale_scheduler)],
    [texts.upscale_control, job.upscale_control],
  ];
  return (
    <>
      {rows.map(([label, value]) => value && [<dt>{label}</dt>, <dd>{value}</dd>])}
      {job.control_image && (
        <>
          <dt>{texts.controlImage}</dt>
          <dd>
            <SourcePicture digest={job.control_image} prompt={job.prompt} kind="control" />
          </dd>
        </>
      )}
    </>
  );
}
