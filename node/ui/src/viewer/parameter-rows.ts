/** A job's parameters as labelled text, for the viewer and the comparison. Pure. */

import { advancedOfJob } from "../draw/advanced";
import { cfgScale } from "../draw/guidance";
import { defaultOf, displayValue, labelOf, type OptionName, optionNames } from "../draw/table";
import { isToy } from "../draw/toy";
import { model } from "../format";
import type { Texts } from "../texts/en";
import type { Job, Takes } from "../wire";

export interface Row {
  label: string;
  value: string;
  /** If set, the value is a digest: of an image of this kind, or of a file of weights. */
  kind?: "input" | "mask" | "control" | "weights" | undefined;
}

export interface Size {
  width: number;
  height: number;
}

/** A job, or one of its images. */
export interface Subject {
  job: Job;
  seed?: string | undefined;
  /** Measured from the image, since a job does not state a default or upscaled size. */
  size?: Size | undefined;
}

type Entry = [label: string, value: string | number | false | null | undefined, kind?: Row["kind"]];

/** The options that share a row or show their default. Every other one gets a row if it is set. */
const SHOWN_APART: OptionName[] = [
  "sampler",
  "scheduler",
  "noise",
  "control",
  "control_start",
  "control_end",
  "control_preprocess",
  "canny_low",
  "canny_high",
];

export function parameterRows(subject: Subject, t: Texts, takes: Takes): Row[] {
  const entries = subject.job.pool ? ofPool(subject, t) : ofEngine(subject, t, takes);
  return entries.flatMap(([label, value, kind]) =>
    value ? [{ label, value: String(value), kind }] : [],
  );
}

/** The defaults of a pool's server are not known, so only what the job states is listed. */
function ofPool({ job, seed, size }: Subject, t: Texts): Entry[] {
  return [
    [t.prompt, job.workflow?.summary ?? job.prompt],
    [t.negative, job.negative_prompt],
    [t.pool, job.pool],
    [t.workflowNodes, job.workflow?.nodes],
    [t.workflowInputs, job.workflow?.inputs.length],
    [t.seed, !job.workflow && (seed ?? job.seed)],
    [t.size, sizeText(size ?? job)],
    [t.steps, job.steps],
    [t.guidance, job.guidance],
    [t.begun, job.image, "input"],
    [t.mask, job.mask, "mask"],
    [t.strength, job.strength],
    ...options(optionNames(), job, t),
  ];
}

function ofEngine(subject: Subject, t: Texts, takes: Takes): Entry[] {
  const { job } = subject;
  const others = optionNames().filter((name) => !SHOWN_APART.includes(name));
  return [
    [t.prompt, job.prompt],
    [t.negative, job.negative_prompt],
    ...sampling(subject, t, takes),
    [t.loras, loraList(job)],
    [t.begun, job.image, "input"],
    [t.mask, job.mask, "mask"],
    [t.strength, job.strength],
    ...controlNet(job, t),
    ...options(others, job, t),
    [t.viewerModel, job.model && versionName(job.model, takes, t)],
    [t.noise, advancedOfJob(job).noise],
    ...weights("LoRA", job.lora_digests, t),
    ...weights("ControlNet", job.controlnet_digests, t),
  ];
}

/** Says whether a row matters only for reproducing an image, not for judging it. */
export function isInternal({ label, kind }: Row, t: Texts): boolean {
  return kind === "weights" || label === t.viewerModel || label === t.noise;
}

/** Pairs the rows whose values differ. A row that one side lacks is undefined there. */
export function differingRows(a: Row[], b: Row[]): [string, Row | undefined, Row | undefined][] {
  return [...new Set([...a, ...b].map((row) => row.label))].flatMap((label) => {
    const [left, right] = [a, b].map((rows) => rows.find((row) => row.label === label));
    return left?.value === right?.value ? [] : [[label, left, right]];
  });
}

export function loraList(job: Job): string {
  return (job.loras ?? []).map(({ name, weight = 1 }) => `${name} × ${weight}`).join(", ");
}

/** Returns a model version's name, if it has one, and its label with a shortened digest. */
export function versionName(label: string, takes: Takes, t: Texts): string {
  const { name, hash } = model(label);
  const short = hash ? `${name}@${hash}` : name;
  const given = takes.version_names[label];
  const shown = given ? `${given} (${short})` : short;
  return isToy({ model: label }) ? `${shown} [${t.toyTag}]` : shown;
}

function sampling({ job, seed, size }: Subject, t: Texts, takes: Takes): Entry[] {
  const fields = advancedOfJob(job);
  const hasFirstPass = !fields.upscale_only;
  const defaultSteps = (job.model === takes.model && takes.steps) || t.stepsDefault;
  const upscales = fields.upscale_by !== "";
  const kept = sizeText({ width: job.result_width ?? 0, height: job.result_height ?? 0 });
  const requested = !upscales && (kept || sizeText(job) || t.stepsDefault);
  return [
    [t.seed, seed ?? job.seed],
    [t.count, seed === undefined && job.count > 1 && job.count],
    [t.size, size ? sizeText(size) : requested],
    [upscales ? t.sizeBeforeUpscaling : t.sizeGenerated, (upscales || kept) && sizeText(job)],
    [t.steps, hasFirstPass && (job.steps || defaultSteps)],
    [t.guidance, job.guidance && t.guidanceWithCfg(job.guidance, cfgScale(job.guidance))],
    [t.sampler, hasFirstPass && displayValue("sampler", fields.sampler)],
    [t.scheduler, hasFirstPass && displayValue("scheduler", fields.scheduler)],
  ];
}

function controlNet(job: Job, t: Texts): Entry[] {
  if (!job.control) return [];
  const span = (from: OptionName, to: OptionName) =>
    `${job[from] ?? defaultOf(from)}–${job[to] ?? defaultOf(to)}`;
  return [
    ["ControlNet", job.control],
    [t.controlImage, job.control_image, "control"],
    [t.controlRange, span("control_start", "control_end")],
    [
      t.control_preprocess,
      job.control_preprocess === "canny" && `${t.canny}, ${span("canny_low", "canny_high")}`,
    ],
  ];
}

function options(names: OptionName[], job: Job, t: Texts): Entry[] {
  const choices: Record<string, string> = {
    "mask_area whole": t.maskAreaWhole,
    "mask_area masked": t.maskAreaMasked,
    "mask_mode hard": t.maskModeHard,
    "mask_mode soft": t.maskModeSoft,
  };
  return names.map((name) => {
    const value = String(job[name] ?? "");
    return [labelOf(t, name), choices[`${name} ${value}`] ?? displayValue(name, value)];
  });
}

function weights(type: string, digests: Record<string, string> | undefined, t: Texts): Entry[] {
  return Object.entries(digests ?? {}).map(([name, digest]) => [
    t.viewerDigest(`${type} ${name}`),
    digest,
    "weights",
  ]);
}

function sizeText({ width, height }: Size): string {
  return width > 0 ? `${width} × ${height}` : "";
}
