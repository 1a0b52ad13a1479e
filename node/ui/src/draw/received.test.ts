import { beforeEach, expect, it, vi } from "vitest";
import { pngInfo } from "../api";
import { job } from "../fixtures";
import { en } from "../texts/en";
import { chooseControlImage } from "./control-image";
import { change, fill, filledBy, form } from "./form-state";
import { EMPTY, presetOf } from "./order";
import { fromJob } from "./parameters";
import { offer, readPng, receiveSource } from "./received";
import { removeSource, settled, source } from "./source";
import { takes } from "./takes";

vi.hoisted(() => {
  const storage = { getItem: () => null, setItem: () => {} };
  vi.stubGlobal("localStorage", storage);
  vi.stubGlobal("sessionStorage", storage);
  vi.stubGlobal("navigator", { language: "en" });
  vi.stubGlobal("document", { documentElement: {} });
  vi.stubGlobal("addEventListener", () => {});
  vi.stubGlobal(
    "FileReader",
    class {
      onload = () => {};
      readAsDataURL = () => this.onload();
    },
  );
});
vi.mock("../api", async (original) => ({ ...(await original()), pngInfo: vi.fn() }));
vi.mock("./picture-file", async (original) => ({
  ...(await original()),
  prepare: async (blob: Blob) => ({ blob, width: 32, height: 16 }),
}));

const file = new File(["png"], "a.png");
const IMG2IMG = { "Denoising strength": "0.5" };
const HIRES = { ...IMG2IMG, "Hires resize": "256x128" };
const IMG2IMG_HIRES = { ...HIRES, "Hires denoising strength": "0.3" };

/** Imports a PNG with these pairs, and returns the message. */
async function load(pairs: Record<string, string>): Promise<string> {
  vi.mocked(pngInfo).mockResolvedValue({ info: "", parameters: { Prompt: "a cat", ...pairs } });
  await readPng(file);
  await settled();
  return filledBy.value;
}

beforeEach(async () => {
  fill(EMPTY, "");
  removeSource();
  await settled();
});

it.each([
  ["a control image", () => chooseControlImage(file)],
  ["an input image", () => receiveSource(file, false)],
])("an imported or reused size survives choosing %s, but another does not", async (_, choose) => {
  await load({ Size: "128x64" });
  await choose();
  expect(form.value).toMatchObject({ width: "128", height: "64", custom: true });
  fill(fromJob(job({ width: 512, height: 512 }), 0), "");
  await choose();
  expect(presetOf(form.value)).toBe("512x512");
  change({ width: "768", height: "768" });
  await choose();
  expect(presetOf(form.value)).toBe("");
});

it.each([
  [{}, false],
  [HIRES, false],
  [IMG2IMG, true],
  [IMG2IMG_HIRES, true],
])("an import keeps the input image only for img2img: %j", async (pairs, isKept) => {
  await receiveSource(file, false);
  await load(pairs);
  expect(source.value !== null).toBe(isKept);
});

it("using the input image's own parameters keeps it", async () => {
  await load({});
  await receiveSource(file);
  expect(offer.value?.what).toBe("parameters");
  offer.value?.act();
  await settled();
  expect(source.value).not.toBeNull();
});

it("an import asks for a missing input image", async () => {
  expect(await load(IMG2IMG)).toContain(en.pngNoImg2imgInput);
  expect(await load(IMG2IMG_HIRES)).toContain(en.pngNoImg2imgInput);
  expect(await load({ ...IMG2IMG_HIRES, "Denoising strength": "0" })).toContain(en.pngNoInputImage);
  expect(await load(HIRES)).toBe(en.pngRead("a.png"));
  await receiveSource(file, false);
  expect(await load(IMG2IMG)).toBe(en.pngRead("a.png"));
});

it("an import does not claim that inpainting had a control image", async () => {
  const control = { ControlNet: "union:1" };
  const inpainting = await load({ ...control, ...IMG2IMG });
  expect(inpainting).not.toContain(en.pngNoControlImage);
  expect(inpainting).toContain(en.pngMaybeControlImage);
  expect(await load(control)).toContain(en.pngNoControlImage);
  const canny = { ...control, ...IMG2IMG, "ControlNet preprocessor": "canny" };
  expect(await load(canny)).toContain(en.pngNoControlImage);
});

it("an import says that a hires fix of two jobs will differ", async () => {
  const twoJobs = { ...HIRES, "Hires upscaler": "Lanczos" };
  expect(await load(twoJobs)).toContain("the image will differ");
  expect(await load({ ...twoJobs, "Hires sampler": "Euler" })).toBe(en.pngRead("a.png"));
});

it("an import says that a ControlNet was replaced", async () => {
  takes.value = { ...takes.value, controlnet_digests: { union: "aa", tile: "bb" } };
  const message = await load({ "ControlNet hashes": "union: aa, tile: cc" });
  expect(message).toContain(en.controlNetReplaced("tile"));
  expect(message).not.toContain(en.controlNetReplaced("union"));
});
