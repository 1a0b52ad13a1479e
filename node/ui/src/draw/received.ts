/**
 * Files that a person chooses, drops or pastes. An image may say how it was drawn, and any picture can be one to begin
 * from: dropped onto the page one with parameters fills the form as ever, dropped onto the field it is begun from;
 * the other is offered then.
 */

import { signal } from "@preact/signals";
import { ApiError, importParameters } from "../api";
import { t, whyOf } from "../texts";
import type { Imported, Schemas } from "../wire";
import { readAdvanced } from "./advanced";
import { change, endOutpainting, fill, filledBy, form, reuseWarnings } from "./form-state";
import { fromImport, type Parameters } from "./parameters";
import { beginFrom, removeSource, source } from "./source";
import { takes, takesKnown } from "./takes";

/** What else can be done with the file that came last. */
export interface Offer {
  what: "begin" | "parameters";
  act: () => void;
}

export const offer = signal<Offer | null>(null);

/** A larger file is read for its parameters only on request, since it is sent as text. */
const ASKED_BYTES_MAX = 16 << 20;
/** The last line of copied parameters. The node reads them; this only tells them from a prompt. */
const PARAMETERS_LINE = /(?:^|\n)Steps: \d+, (?:[^\n]*, )?(?:Sampler|Seed|CFG scale): [^\n]*$/;

/** The form has imported parameters, whose input image the user is still to choose. */
let awaitsInput = false;

export function say(words: string, other: Offer | null = null): void {
  filledBy.value = words;
  offer.value = other;
}

/** The parameters of an image, the images that they need, and what the import has lost. */
interface Found extends Omit<Imported, "request"> {
  parameters: Parameters;
}

async function find(from: Schemas["ImportRequest"]): Promise<Found | null> {
  const { request, needs, warnings } = await importParameters(from);
  if (!request && warnings[0]) throw new Error(t.value.importWarning(warnings[0].code, warnings[0].message));
  if (!request) return null;
  return { parameters: fromImport(request, needs.includes("image")), needs, warnings };
}

/** Asks for the images that an image was generated from. */
function imageNotes({ parameters, needs }: Found): string[] {
  const needsInput = needs.includes("image");
  const input = parameters.upscale_only ? t.value.pngNoInputImage : t.value.pngNoImg2imgInput;
  // Inpainting needs no control image, and the text mentions neither that image nor a mask.
  const mayHaveNone = needsInput && parameters.control_preprocess === "none";
  const control = mayHaveNone ? t.value.pngMaybeControlImage : t.value.pngNoControlImage;
  const lacksInput = needsInput && source.value === null;
  return [
    ...(lacksInput ? [input] : []),
    ...(needs.includes("mask") && !lacksInput ? [t.value.pngNoMask] : []),
    ...(needs.includes("control_image") ? [control] : []),
  ];
}

/** Replaces the form's parameters. A leftover input image would turn text-to-image into img2img. */
function importFrom(found: Found, file: File): void {
  if (!found.needs.includes("image")) removeSource();
  fillFrom(found, file, offerToBegin(file));
}

/** Without a file, the parameters were pasted. */
function fillFrom(found: Found, file: File | null, other: Offer | null): void {
  const { parameters, warnings } = found;
  const context = { source: false, controlImage: true, takes: takesKnown.value ? takes.value : undefined };
  const sentences = [
    file ? t.value.pngRead(file.name) : t.value.parametersPasted,
    ...Object.values(readAdvanced(parameters, t.value, context).faults),
    ...imageNotes(found),
    ...(!file && source.value && !found.needs.includes("image") ? [t.value.inputImageKept] : []),
  ];
  fill(parameters, sentences.join(" "));
  awaitsInput = found.needs.includes("image");
  reuseWarnings.value = warnings.map(({ code, message }) => t.value.importWarning(code, message));
  offer.value = other;
}

/** Fills the form from parameters that are pasted into the prompt box. Other text is left to the box. */
export function pasteParameters(event: ClipboardEvent): void {
  const text = event.clipboardData?.getData("text/plain").replaceAll("\r\n", "\n") ?? "";
  if (!PARAMETERS_LINE.test(text.trimEnd())) return;
  event.preventDefault();
  void readText(text);
}

async function readText(text: string): Promise<void> {
  try {
    const found = await find({ text });
    if (!found) return change({ prompt: form.value.prompt + text });
    // A line of parameters alone is meant for the prompt that is there.
    found.parameters.prompt ||= form.value.prompt;
    // A paste may be a slip, so it never discards the input image and its painted mask.
    fillFrom(found, null, null);
  } catch (error) {
    change({ prompt: form.value.prompt + text });
    say(t.value.parametersNotRead(reasonOf(error)));
  }
}

function reasonOf(error: unknown): string {
  return error instanceof ApiError ? whyOf(error) : String((error as Error).message);
}

function offerToBegin(file: File): Offer | null {
  return takes.value.image ? { what: "begin", act: () => void receiveSource(file, false) } : null;
}

/** Reads how a picture was drawn, and nothing else. */
export async function readPng(file: File): Promise<void> {
  try {
    const parameters = await find({ image: await dataUrl(file) });
    if (parameters) importFrom(parameters, file);
    else say(t.value.pngEmpty(file.name), offerToBegin(file));
  } catch (error) {
    say(t.value.pngFailed(reasonOf(error)), offerToBegin(file));
  }
}

/** Begins from a picture; the parameters that it has are offered. */
export async function receiveSource(file: File, offers = true): Promise<void> {
  say("");
  const name = file.name || t.value.sourcePasted;
  const replaces = source.value !== null && !awaitsInput;
  if (!(await beginFrom(file, name))) return;
  if (replaces) endOutpainting();
  awaitsInput = false;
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
  if (file.size > ASKED_BYTES_MAX) return null;
  try {
    return await find({ image: await dataUrl(file) });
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
