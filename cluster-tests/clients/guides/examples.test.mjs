// The linters check the guides' code in docs/examples. UPDATE_REFERENCE (`make fix`) writes these files.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import test from "node:test";
import { GUIDES, follow } from "./code.mjs";

const APP = '# Only for development: `dunlin init` writes a file with a secret of your own.\n[[apps]]\nid = "app-id"\nkey = "app-key"\nsecret = "app-secret"\n';

for (const [folder, files] of [["chat/", GUIDES.reduce(follow, { "dunlin.toml": APP })], ["", follow({}, "react")]]) {
  for (const [name, text] of Object.entries(files)) {
    test(`${folder}${name} is the code of the guides`, () => {
      const file = new URL(`../../../docs/examples/${folder}${name}`, import.meta.url);
      if (process.env.UPDATE_REFERENCE) writeFileSync(file, text);
      assert.equal(readFileSync(file, "utf8"), text, "edit the guides, and run `make fix`");
    });
  }
}
