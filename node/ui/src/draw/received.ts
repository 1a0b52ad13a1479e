/**
 * Files that a person chooses, drops or pastes. A PNG may say how it was drawn, and any picture can be one to begin
 * from: dropped onto the page a PNG with parameters fills the form as ever, dropped onto the field it is begun from;
 * the other is offered then.
 */

import { signal } from "@preact/signals";
import { ApiError, pngInfo } from "../api";
import { t, whyOf } from "../texts";
import { readAdvanced } from "./advanced";
import { importAdvanced, isOfTwoJobs, needsInputImage } from "./advanced-text";
import { fill, filledBy } from "./form-state";
import { fromPng, type Parameters } from "./parameters";
import { beginFrom, removeSource, source } from "./source";
import { replacedControlNets, takes, takesKnown } from "./takes";

/** What else can be done with the file that came last. */
export interface Offer {
  what: "begin" | "parameters";
  act: () => void;
}

export const offer = signal<Offer | null>(null);

/** A PNG above this is not asked for its parameters unless a person asks: it travels as text. */
const ASKED_BYTES_MAX = 16 << 20;

const isPng = (file: File) => file.type === "image/png" || /\.png$/i.test(file.name);

export function say(words: string, other: Offer | null = null): void {
  filledBy.value = words;
  offer.value = other;
}

/** The parameters of a PNG, and its pairs that could not be applied. */
interface Found {
  parameters: Parameters;
  unsupported: string[];
  needsInput: boolean;
  twoJobs: boolean;
  /** The name and digest of each ControlNet. */
  controlNets: string[][];
}

async function find(file: File): Promise<Found | null> {
  const png = await pngInfo(await dataUrl(file));
  const parameters = fromPng(png);
  return parameters && {
    parameters,
    unsupported: importAdvanced(png.parameters).unsupported,
    needsInput: needsInputImage(png.parameters),
    twoJobs: isOfTwoJobs(png.parameters),
    controlNets: png.parameters["ControlNet hashes"]?.split(", ").map((pair) => pair.split(": ")) ?? [],
  };
}

/** Asks for the images that a PNG was generated from. */
function imageNotes({ parameters, needsInput }: Found): string[] {
  const input = parameters.upscale_only ? t.value.pngNoInputImage : t.value.pngNoImg2imgInput;
  // Inpainting needs no control image, and the text mentions neither that image nor a mask.
  const mayHaveNone = needsInput && parameters.control_preprocess === "none";
  const control = mayHaveNone ? t.value.pngMaybeControlImage : t.value.pngNoControlImage;
  return [
    ...(needsInput && source.value === null ? [input] : []),
    ...(parameters.control === "" ? [] : [control]),
  ];
}

/** Replaces the form's parameters. A leftover input image would turn text-to-image into img2img. */
function importFrom(found: Found, file: File): void {
  if (!found.needsInput) removeSource();
  fillFrom(found, file, offerToBegin(file));
}

function fillFrom(found: Found, file: File, other: Offer | null): void {
  const { parameters, unsupported, twoJobs } = found;
  // Guidance from a file never sets `guided`: another model's CFG scale would spoil Turbo's images.
  const hasGuidance = parameters.guidance !== "" || parameters.negative !== "";
  const ignored = hasGuidance && takesKnown.value && !takes.value.guidance;
  const context = { source: false, controlImage: true, takes: takesKnown.value ? takes.value : undefined };
  const sentences = [
    ignored ? t.value.pngReadUnguided(file.name) : t.value.pngRead(file.name),
    ...unsupported.map(t.value.pngUnsupported),
    ...(twoJobs ? [t.value.pngTwoJobs] : []),
    ...Object.values(readAdvanced(parameters, t.value, context).faults),
    ...replacedControlNets(found.controlNets),
    ...imageNotes(found),
  ];
  fill(parameters, sentences.join(" "));
  offer.value = other;
}

function offerToBegin(file: File): Offer | null {
  return takes.value.image ? { what: "begin", act: () => void receiveSource(file, false) } : null;
}

/** Reads how a picture was drawn, and nothing else. */
export async function readPng(file: File): Promise<void> {
  if (!isPng(file)) return say(t.value.pngNotPng(file.name), offerToBegin(file));
  try {
    const parameters = await find(file);
    if (parameters) importFrom(parameters, file);
    else say(t.value.pngEmpty(file.name), offerToBegin(file));
  } catch (error) {
    say(t.value.pngFailed(error instanceof ApiError ? whyOf(error) : String((error as Error).message)));
  }
}

/** Begins from a picture; the parameters that it has are offered. */
export async function receiveSource(file: File, offers = true): Promise<void> {
  say("");
  const name = file.name || t.value.sourcePasted;
  if (!(await beginFrom(file, name))) return;
  say(t.value.sourceTaken(name));
  const parameters = offers ? await parametersOf(file) : null;
  if (!parameters || filledBy.value !== t.value.sourceTaken(name)) return;
  say(t.value.sourceTaken(name), { what: "parameters", act: () => fillFrom(parameters, file, null) });
}

/** What is dropped beside the field: parameters where the picture has some, else a picture to begin from. */
export async function receiveDropped(file: File): Promise<void> {
  if (!takes.value.image) return readPng(file);
  say("");
  const parameters = await parametersOf(file);
  if (parameters) importFrom(parameters, file);
  else await receiveSource(file, false);
}

async function parametersOf(file: File): Promise<Found | null> {
  if (!isPng(file) || file.size > ASKED_BYTES_MAX) return null;
  try {
    return await find(file);
  } catch {
    // They were not asked for; the picture itself will do.
    return null;
  }
}

/** The picture of a paste, unless a text is pasted where one is typed. */
export function pastedPicture(data: DataTransfer | null, target: EventTarget | null): File | null {
  const file = [...(data?.files ?? [])].find(({ type }) => type.startsWith("image/"));
  const isTyped = target instanceof HTMLInputElement || target instanceof HTMLTextAreaElement;
  return file && !(isTyped && data?.types.includes("text/plain")) ? file : null;
}

function dataUrl(file: File): Promise<string> {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(String(reader.result));
    reader.onerror = () => reject(reader.error ?? new Error("unreadable"));
    reader.readAsDataURL(file);
  });
}
