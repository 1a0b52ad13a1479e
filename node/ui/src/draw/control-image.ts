/** The ControlNet's control image. Like the input image, it is uploaded on submission. */

import { t } from "../texts";
import type { Job } from "../wire";
import { followImageSize } from "./form-state";
import { artifactImage, ImageSlot } from "./image-slot";
import { source } from "./source";

export const control = new ImageSlot("control");

/** Loads a file. Without an input image, the size may follow it. */
export async function chooseControlImage(
  file: Blob | Promise<Blob>,
  name = file instanceof File ? file.name : "",
): Promise<void> {
  const isLoaded = await control.loadFile(file, name);
  if (isLoaded && source.value === null) followImageSize();
}

/** Loads a job's control image, or removes the current one if the job has none. */
export function reuseControlImage({
  control_image: digest,
}: Pick<Job, "control_image">): Promise<boolean> {
  control.image.value = null;
  const work = async () => (digest ? artifactImage(digest, t.value.controlImageOfJob) : null);
  return control.load(work, () => t.value.controlImageGone);
}
