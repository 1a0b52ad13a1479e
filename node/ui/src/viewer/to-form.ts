/** The actions that put an image or its parameters into the form, from any page. */

import { call, getPicture } from "../api";
import { chooseControlImage, control, reuseControlImage } from "../draw/control-image";
import {
  change,
  endOutpainting,
  fill,
  fillings,
  form,
  isPainting,
  isSubmitWanted,
  reuseWarnings,
} from "../draw/form-state";
import type { Tile } from "../draw/gallery-state";
import { fromJob, type Parameters } from "../draw/parameters";
import { opened } from "../draw/picture";
import { say } from "../draw/received";
import { beginFromPicture, beginLike, source, sourceProblem } from "../draw/source";
import { lookWhatIsTaken, takes } from "../draw/takes";
import { fileName } from "../gallery/file-name";
import { t } from "../texts";
import type { Job, Schemas } from "../wire";
import { changesSince } from "./reproducibility";

/** Replaces everything in the form that affects the image, and warns if that is not enough. */
export async function reuseParameters(tile: Tile): Promise<void> {
  await fillFrom(tile, {});
}

/** Generates with an image's parameters and a random seed. */
export async function vary(tile: Tile): Promise<void> {
  const isFilled = await fillFrom(tile, { seed: "" });
  // The user may have gone to another page meanwhile.
  isSubmitWanted.value = isFilled && ["", "#/"].includes(location.hash);
}

/** Makes an image the input, with its own prompt and a random seed, and opens the mask painter. */
export async function inpaint(tile: Tile): Promise<void> {
  const { prompt, exact_prompt = "" } = fromJob(tile.job, tile.index);
  change({ seed: "", ...(!tile.job.pool && { prompt, exact_prompt }) });
  await sendToInput(tile);
  isPainting.value = source.value !== null && sourceProblem.value === "";
}

/** Returns whether the form has all of the job's images, and has not been filled again since. */
async function fillFrom({ job, index }: Tile, except: Partial<Parameters>): Promise<boolean> {
  openForm();
  fill({ ...fromJob(job, index), ...except }, t.value.formFilled);
  const filling = fillings.value;
  const [changes] = await Promise.all([checkCluster(job), beginLike(job), reuseControlImage(job)]);
  if (fillings.value !== filling) return false;
  const lacksImage = sourceProblem.value !== "" || control.problem.value !== "";
  reuseWarnings.value = lacksImage ? [...changes, t.value.reuseImageGone] : changes;
  return !lacksImage;
}

export async function sendToInput(tile: Tile): Promise<void> {
  openForm();
  change({ upscale_only: false });
  endOutpainting();
  const name = fileName(tile);
  if (await beginFromPicture(tile.picture.url, name)) say(t.value.sourceTaken(name));
  fillings.value += 1;
}

export async function sendToControl(tile: Tile): Promise<void> {
  openForm();
  change({
    upscale_only: false,
    control: form.value.control || (takes.value.controlnets[0] ?? ""),
  });
  const name = fileName(tile);
  await chooseControlImage(getPicture(tile.picture.url), name);
  if (control.problem.value === "") say(t.value.controlImageTaken(name));
  fillings.value += 1;
}

export function openGeneratePage(): void {
  opened.value = null;
  if (location.hash !== "") location.hash = "#/";
}

function openForm(): void {
  openGeneratePage();
  reuseWarnings.value = [];
  say("");
}

async function checkCluster(job: Job): Promise<string[]> {
  const [isFresh, list] = await Promise.all([
    lookWhatIsTaken(),
    job.loras?.length ? call<Schemas["Loras"]>("/api/v1/loras").catch(() => null) : { loras: [] },
  ]);
  if (!isFresh || !list) return [t.value.reuseUnchecked];
  return changesSince(job, takes.value, list.loras, t.value);
}
