import { expect, it } from "vitest";
import { job } from "../fixtures";
import { en } from "../texts/en";
import { noAdvanced } from "./advanced";
import { EMPTY, orderOf } from "./order";
import { fromImport, fromJob, infotext } from "./parameters";

const plain = { ...noAdvanced(), noise: "philox" };
const image = { digest: "d", bytes: 1, media_type: "image/png", seed: "8", url: "", artifact_url: "" };

it("an imported request fills the form, with its LoRAs in the prompt", () => {
  const request = {
    prompt: "(a cat :1.0)", width: 128, height: 64, seed: "18446744073709551615", guidance: 0,
    loras: [{ name: "ink", weight: 0.8 }], noise: "philox" as const,
  };
  expect(fromImport(request, false)).toEqual({
    prompt: "a cat  <lora:ink:0.8>", exact_prompt: "(a cat :1.0)", width: "128", height: "64", steps: "", seed: "18446744073709551615",
    negative: "", guidance: "0", guided: false, ...plain,
  });
});

it("guidance is counted from 1 in the copied text", () => {
  const scale = (guidance: number) => /CFG scale: ([\d.]+)/.exec(infotext(job({ guidance }), 0, 0, 0, ""))?.[1];
  expect([0.1, 3.3, 30].map(scale)).toEqual(["1.1", "4.3", "31"]);
});

it("same again has the seed of that very picture, and leaves defaults open", () => {
  const drawn = job({ count: 2, images: [image, { ...image, seed: "9" }], steps: 4 });
  expect(fromJob(drawn, 1)).toEqual({ prompt: "a cat", width: "", height: "", steps: "4", seed: "9", negative: "", guidance: "0", guided: false, ...plain });
});

it("LoRAs stand in the prompt, as in the PNG", () => {
  const drawn = job({ loras: [{ name: "ink", weight: 0.8 }, { name: "oil", weight: -1 }] });
  const prompt = "a cat <lora:ink:0.8> <lora:oil:-1>";
  expect(fromJob(drawn, 0).prompt).toBe(prompt);
  expect(infotext(drawn, 0, 0, 0, "").split("\n")[0]).toBe(prompt);
});

it("the copied text is what the PNG holds", () => {
  const text = infotext(job({ steps: 9, images: [image] }), 0, 32, 16, "z-image-turbo@0123456789ab");
  const model = "Model hash: 0123456789, Model: z-image-turbo";
  expect(text).toBe(`a cat\nSteps: 9, Sampler: Euler, CFG scale: 1, Seed: 8, Size: 32x16, ${model}`);
});

it("a job's strength and guidance are reused and copied", () => {
  const begun = { image: "aa", mask: "bb", strength: 0.4, negative_prompt: "blurry", guidance: 3 };
  expect(fromJob(job(begun), 0)).toMatchObject({ strength: "0.4", negative: "blurry", guidance: "3" });
  expect(infotext(job(begun), 0, 0, 0, "z-image")).toBe(
    "a cat\nNegative prompt: blurry\nSampler: Euler, CFG scale: 4, Seed: 7, Model: z-image, Denoising strength: 0.4, Mask mode: Hard",
  );
  expect(fromJob(job(), 0)).not.toHaveProperty("strength");
});

it("on Turbo, a job's guidance and escaped prompts are reused, and so is guidance that a node has imported", () => {
  const onTurbo = (filled: object | null) => orderOf({ ...EMPTY, ...filled }, en, { source: false, guidance: false }).order;
  const guided = job({ guidance: 3, prompt_escaped: "\\(a\\)", negative_prompt: "(b)", negative_prompt_escaped: "\\(b\\)" });
  expect(onTurbo(fromJob(guided, 0))).toMatchObject({ guidance: 3, prompt: "\\(a\\)", negative_prompt: "\\(b\\)" });
  const imported = fromImport({ prompt: "a cat", negative_prompt: "blurry", guidance: 1 }, false);
  expect(onTurbo(imported)).toMatchObject({ guidance: 1, negative_prompt: "blurry" });
});

it("a prompt is shown as it was typed, and keeps the space at its end until it is edited", () => {
  const sent = (filled: object) => orderOf({ ...EMPTY, ...filled }, en, { source: false, guidance: false }).order;
  const imported = fromImport({ prompt: "a (big) cat ", negative_prompt: "blur\n", guidance: 1 }, false);
  expect(imported).toMatchObject({ prompt: "a (big) cat ", negative: "blur\n" });
  expect(sent(imported)).toMatchObject({ prompt: "(a \\(big\\) cat :1.0)", negative_prompt: "(blur\n:1.0)" });
  expect(sent({ ...imported, prompt: "a (big) cat  <lora:ink:1>" }).prompt).toBe("(a \\(big\\) cat :1.0) <lora:ink:1>");
  expect(sent({ ...imported, prompt: "a dog " }).prompt).toBe("a dog");

  const reused = fromJob(job({ prompt: "a cat ", prompt_escaped: "(a cat :1.0)" }), 0);
  expect([reused.prompt, sent(reused).prompt]).toEqual(["a cat ", "(a cat :1.0)"]);
  expect(fromImport({ prompt: "(a:1.2), (b :1.0)" }, false).prompt).toBe("(a:1.2), (b :1.0)");
});
