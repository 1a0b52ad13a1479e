import { beforeEach, expect, it, vi } from "vitest";
import { importParameters } from "../api";
import { job } from "../fixtures";
import { en } from "../texts/en";
import type { Imported } from "../wire";
import { chooseControlImage } from "./control-image";
import { change, fill, filledBy, form, reuseWarnings } from "./form-state";
import { EMPTY } from "./order";
import { fromJob } from "./parameters";
import { offer, pasteParameters, readPng, receiveSource } from "./received";
import { sizeName } from "./sizes";
import { removeSource, settled, source } from "./source";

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
vi.mock("../api", async (original) => ({ ...(await original()), importParameters: vi.fn() }));
vi.mock("./picture-file", async (original) => ({
  ...(await original()),
  prepare: async (blob: Blob) => ({ blob, width: 32, height: 16 }),
}));

const file = new File(["png"], "a.png");
const IMG2IMG = { strength: 0.5 };
const HIRES = { upscale_width: 256, upscale_height: 128 };

/** Imports a file for which the node returns these fields, and returns the message. */
async function load(
  fields: object,
  needs: Imported["needs"] = [],
  warnings: Imported["warnings"] = [],
) {
  vi.mocked(importParameters).mockResolvedValue({
    request: { prompt: "a cat", ...fields },
    needs,
    warnings,
  });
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
  await load({ width: 128, height: 64 });
  await choose();
  expect(form.value).toMatchObject({ width: "128", height: "64", custom: true });
  fill(fromJob(job({ width: 512, height: 512 }), 0), "");
  await choose();
  expect(sizeName(form.value)).toBe("512x512");
  change({ width: "768", height: "768" });
  await choose();
  expect(sizeName(form.value)).toBe("");
});

it("an import keeps the input image only if it needs one", async () => {
  await receiveSource(file, false);
  await load(IMG2IMG, ["image"]);
  expect(source.value).not.toBeNull();
  await load(HIRES);
  expect(source.value).toBeNull();
});

it("using the input image's own parameters keeps it", async () => {
  await load({});
  await receiveSource(file);
  expect(offer.value?.what).toBe("parameters");
  offer.value?.act();
  await settled();
  expect(source.value).not.toBeNull();
});

it("an import asks for a missing input image or mask", async () => {
  expect(await load(IMG2IMG, ["image"])).toContain(en.pngNoImg2imgInput);
  expect(await load(HIRES, ["image"])).toContain(en.pngNoInputImage);
  expect(await load(HIRES)).toBe(en.pngRead("a.png"));
  await receiveSource(file, false);
  expect(await load(IMG2IMG, ["image"])).toBe(en.pngRead("a.png"));
  expect(await load(IMG2IMG, ["image", "mask"])).toContain(en.pngNoMask);
});

it("an import does not claim that inpainting had a control image", async () => {
  const control = { control: "union:1" };
  const inpainting = await load({ ...control, ...IMG2IMG }, ["image", "control_image"]);
  expect(inpainting).not.toContain(en.pngNoControlImage);
  expect(inpainting).toContain(en.pngMaybeControlImage);
  expect(await load(control, ["control_image"])).toContain(en.pngNoControlImage);
  const canny = { ...control, ...IMG2IMG, control_preprocess: "canny" };
  expect(await load(canny, ["image", "control_image"])).toContain(en.pngNoControlImage);
});

it("an import shows the node's warnings as sentences, and leaves a file's name as it is", async () => {
  const warning = (message: string) => ({ code: "any", field: "", message });
  await load({}, [], [warning("the image is one of a batch"), warning("z_image.gguf requested")]);
  expect(reuseWarnings.value).toEqual(["The image is one of a batch.", "z_image.gguf requested."]);
});

/** Pastes a text into the prompt box, and returns whether it was taken from the box. */
function paste(text: string): boolean {
  const event = { clipboardData: { getData: () => text }, preventDefault: vi.fn() };
  pasteParameters(event as unknown as ClipboardEvent);
  return event.preventDefault.mock.calls.length > 0;
}

it("a pasted line of parameters keeps the prompt and the input image", async () => {
  await receiveSource(file, false);
  change({ prompt: "mine" });
  expect(paste("a poster\nSteps: mix, bake, Seed: sesame")).toBe(false);
  vi.mocked(importParameters).mockResolvedValue({
    request: { prompt: "", seed: "7" },
    needs: [],
    warnings: [],
  });
  expect(paste("Steps: 2, Sampler: Euler, Seed: 7\r\n")).toBe(true);
  await vi.waitFor(() => expect(form.value).toMatchObject({ prompt: "mine", seed: "7" }));
  await settled();
  expect(source.value).not.toBeNull();
  expect(filledBy.value).toContain(en.inputImageKept);
});

it("pasted parameters that the node cannot read are not lost", async () => {
  const text = "a fox\nSteps: 2, Sampler: Euler, Seed: 7";
  vi.mocked(importParameters).mockRejectedValue(new Error("offline"));
  paste(text);
  await vi.waitFor(() => expect(filledBy.value).toBe(en.parametersNotRead("offline")));
  expect(form.value.prompt).toBe(text);
});

it("imported margins wait for their input image, and end when it is replaced", async () => {
  await receiveSource(file, false);
  await load({ outpaint_left: 64, strength: 1 }, ["image"]);
  await receiveSource(file, false);
  expect(form.value).toMatchObject({ outpaint_left: "64", strength: "1" });
  await receiveSource(file, false);
  expect(form.value).toMatchObject({ outpaint_left: "", strength: "0.6" });
});

it("another input image keeps the strength of img2img", async () => {
  await receiveSource(file, false);
  change({ strength: "0.3" });
  await receiveSource(file, false);
  expect(form.value.strength).toBe("0.3");
});

it("an unknown format is told from a file without parameters", async () => {
  const unknown = { code: "import_format_unknown", field: "", message: "an unknown format" };
  vi.mocked(importParameters).mockResolvedValue({ needs: [], warnings: [unknown] });
  await readPng(file);
  expect(filledBy.value).toBe(en.pngFailed("An unknown format."));

  vi.mocked(importParameters).mockResolvedValue({ needs: [], warnings: [] });
  await readPng(file);
  expect(filledBy.value).toBe(en.pngEmpty(file.name));
});
