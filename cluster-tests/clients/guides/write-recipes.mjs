// Writes the app with all recipes to target/recipes, where the linters check it.

import { mkdirSync, writeFileSync } from "node:fs";
import { BEFORE_RECIPES, RECIPES, follow } from "./code.mjs";

const folder = new URL("../../../target/recipes/", import.meta.url);
mkdirSync(new URL("public", folder), { recursive: true });
const files = [...BEFORE_RECIPES, ...RECIPES].reduce(follow, { "dunlin.toml": "" });
for (const [name, text] of Object.entries(files)) writeFileSync(new URL(name, folder), text);
