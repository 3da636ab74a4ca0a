// The files that a reader of docs/guides has after each guide, or after a recipe.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

export const GUIDES = ["login", "notifications", "room", "bans"];
/** The guides that each recipe continues. */
export const BEFORE_RECIPES = GUIDES.slice(0, 2);
export const RECIPES = ["online", "viewers", "latest", "teams", "answer", "followers", "outbox"];

/** The code blocks of a guide, in one language or in all. */
export function blocks(guide, language = "\\w+") {
  const folder = RECIPES.includes(guide) ? "recipes" : "guides";
  const page = readFileSync(new URL(`../../../docs/${folder}/${guide}.md`, import.meta.url), "utf8");
  return [...page.matchAll(new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\`$`, "gms"))].map(([, code]) => code);
}

/** Changes `files`, the texts by their names, as the first lines of a guide's blocks say. */
export function follow(files, guide) {
  for (const block of blocks(guide, "(?:js|python|html|toml)")) {
    const [, name, place, code] = block.match(/^(?:\/\/|#|<!--) ([\w./-]+)(?:, (at the end|in \[\[apps\]\]|after `[^`]+`))?(?: -->)?\n(.*)/s);
    assert.equal(name in files, Boolean(place), block);
    if (!place) files[name] = code;
    else if (place === "at the end") files[name] += (name.endsWith(".py") ? "\n\n" : "\n") + code;
    else if (place.startsWith("after")) files[name] = insertAfter(files[name], `${place.split("`")[1]}\n`, code);
    else files[name] = files[name].replace(/^secret = .*\n/m, (line) => line + code);
  }
  return files;
}

function insertAfter(text, line, code) {
  assert.ok(text.includes(line), `no line ${line}`);
  return text.replace(line, () => `${line}\n${code}\n`);
}
