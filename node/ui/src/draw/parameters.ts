/** How a picture was drawn, as text and back. Pure. The text is what the peer puts into its PNGs. */

import { model } from "../format";
import type { Job, Order } from "../wire";
import { advancedOf, advancedOfJob, type Advanced } from "./advanced";
import { advancedPairs } from "./advanced-text";
import { exactOf, shown } from "./prompt-ends";
import { keepsSize } from "./source-options";
import { defaultOf, displayValue } from "./table";

export const PROMPT_BYTES_MAX = 8_192;
export const NEGATIVE_BYTES_MAX = 4_096;

/** What a form can be filled with; an empty text leaves it to the model or to chance. */
export interface Parameters extends Advanced {
  prompt: string;
  width: string;
  height: string;
  steps: string;
  seed: string;
  negative: string;
  guidance: string;
  /** The guidance comes from a job, so it is shown and sent even if the model uses none by default. */
  guided?: boolean;
  /** Left out where nothing is said of it: what stands in the form stays. */
  strength?: string;
  /** What is sent for the prompts until they are edited. */
  exact_prompt?: string;
  exact_negative?: string;
}

/** Converts the request that a node has read from an image. */
export function fromImport(request: Order, hasSource: boolean): Parameters {
  const text = (value: number | undefined) => String(value ?? "");
  return {
    ...promptsFrom(request.prompt, request.negative_prompt ?? "", request.loras),
    width: text(request.width),
    height: text(request.height),
    steps: text(request.steps),
    seed: request.seed ?? "",
    guidance: text(request.guidance),
    guided: (request.guidance ?? 0) > 0,
    ...strengthFrom(text(request.strength)),
    ...advancedOf(request, hasSource),
  };
}

/** A sum of decimal fractions without the digits that binary ones add: 3.3 + 1 is 4.3. */
function decimal(value: number): number {
  return Number(value.toFixed(4));
}

function promptsFrom(prompt: string, negative: string, loras: Order["loras"]) {
  const [exact_prompt, exact_negative] = [exactOf(prompt), exactOf(negative)];
  return {
    prompt: shown(prompt) + tagsOf(loras),
    negative: shown(negative),
    ...(exact_prompt && { exact_prompt }),
    ...(exact_negative && { exact_negative }),
  };
}

function strengthFrom(text: string): { strength?: string } {
  return text === "" ? {} : { strength: text };
}

function tagsOf(loras: Order["loras"] = []): string {
  return loras.map(({ name, weight = 1 }) => ` <lora:${name}:${weight}>`).join("");
}

/** The prompt with its LoRAs behind it, as peers read them back. */
function promptOf(job: Job): string {
  return (job.prompt_escaped ?? job.prompt) + tagsOf(job.loras);
}

function negativeOf(job: Job): string {
  return job.negative_prompt_escaped ?? job.negative_prompt ?? "";
}

/** Whether a job's result has another size than the model saw, because its request had a mask and no size. */
function followedInput(job: Job): boolean {
  return Boolean(job.result_width) && !keepsSize(job, true);
}

/** Size 0 is the model's default, which the job does not name. */
export function fromJob(job: Job, index: number): Parameters {
  const text = (value: number) => (value > 0 ? String(value) : "");
  const sides = followedInput(job) ? { width: 0, height: 0 } : job;
  return {
    ...promptsFrom(job.prompt_escaped ?? job.prompt, negativeOf(job), job.loras),
    width: text(sides.width),
    height: text(sides.height),
    steps: text(job.steps),
    seed: job.images[index]?.seed ?? job.seed,
    // An empty field would ask for the base model's default.
    guidance: String(job.guidance ?? 0),
    guided: (job.guidance ?? 0) > 0,
    ...strengthFrom(text(job.strength ?? 0)),
    ...advancedOfJob(job),
  };
}

/**
 * The parameters of a picture as text, in the order of stable-diffusion-webui. That one counts guidance from 1, which is
 * none.
 */
export function infotext(job: Job, index: number, width: number, height: number, drawnBy: string): string {
  const { guidance } = job;
  const negative = negativeOf(job);
  const [name, hash] = [model(drawnBy).name, drawnBy.slice(drawnBy.lastIndexOf("@") + 1).slice(0, 10)];
  // The size in the text is that of the first pass.
  const size = job.upscale || job.upscale_width || (job.result_width && !followedInput(job)) ? job : { width, height };
  const pairs = [
    ...(job.steps > 0 ? [`Steps: ${job.steps}`] : []),
    `Sampler: ${displayValue("sampler", job.sampler ?? defaultOf("sampler"))}`,
    ...(job.scheduler ? [`Schedule type: ${displayValue("scheduler", job.scheduler)}`] : []),
    `CFG scale: ${guidance ? decimal(guidance + 1) : 1}`,
    `Seed: ${job.images[index]?.seed ?? job.seed}`,
    ...(size.width > 0 ? [`Size: ${size.width}x${size.height}`] : []),
    ...(drawnBy.includes("@") ? [`Model hash: ${hash}`] : []),
    ...(name ? [`Model: ${name}`] : []),
    ...advancedPairs(job, { width, height }),
  ];
  return `${promptOf(job)}\n${negative ? `Negative prompt: ${negative}\n` : ""}${pairs.join(", ")}`;
}
