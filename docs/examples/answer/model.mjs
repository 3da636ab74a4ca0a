// A fixed text in place of a language model.

import { setTimeout as sleep } from "node:timers/promises";

const WORD_MS = 70;
const PARAGRAPHS = [
  "I am not a language model, so I will explain how these words reach you. Reload the page while I write, or open its address in a second tab.",
  "The backend publishes each word to a channel, and gets its position in return. It stores the text together with the last position.",
  "A page first loads that text. Then it subscribes from the position. The words that were published in between come from the history of the channel, and the rest arrives live.",
  "In a cluster, two nodes have each word before it is acknowledged. If the owner of the channel dies, its standby continues. You notice a short pause, but no word is lost or repeated.",
];

/**
 * Yields the words of an answer, each with the space after it.
 *
 * @param {string} question
 */
export async function* generate(question) {
  const text = [`You asked: ${question}`, ...PARAGRAPHS].join("\n\n");
  for (const [word] of text.matchAll(/\S+\s*/g)) {
    await sleep(WORD_MS);
    yield word;
  }
}
