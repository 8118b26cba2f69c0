// Searches the sections of search-index.js. It matches parts of words, so that options, settings and error messages are found as typed.
"use strict";

const MAX_RESULTS = 50;
const EXCERPT_LENGTH = 240;

// The index has an entry for each whole page, and one with an anchor for each of its sections.
const isSection = (entry) => entry.location.includes("#");
const PAGE_TITLES = new Map(ENTRIES.filter((entry) => !isSection(entry)).map((page) => [page.location, page.title]));
const SECTIONS = ENTRIES.filter(isSection);

function pageTitle(section) {
  return PAGE_TITLES.get(section.location.split("#")[0]);
}

// Zero unless the section has every word.
function score(section, words) {
  const [page, title, text] = [pageTitle(section), section.title, section.text].map((part) => part.toLowerCase());
  const weigh = (term) => {
    const count = text.split(term).length - 1;
    // Repetitions count less and less, and less in a long section.
    const frequency = count / (count + 1 + text.length / 2000);
    return 3 * title.includes(term) + page.includes(term) + 3 * frequency;
  };

  const weights = words.map(weigh);
  if (weights.includes(0)) return 0;

  const phrase = words.join(" ");
  const bonus = text.includes(phrase) || title.includes(phrase) ? 3 * (words.length - 1) : 0;
  const total = weights.reduce((sum, weight) => sum + weight, bonus);
  // The specification and the changelog rank below the manual itself.
  return section.location.startsWith("docs/") ? total : total * 0.7;
}

function element(name, ...children) {
  const node = document.createElement(name);
  node.append(...children);
  return node;
}

function excerpt(text, words) {
  const pattern = new RegExp(`(${words.map((word) => word.replace(/\W/g, "\\$&")).join("|")})`, "i");
  const phrase = text.toLowerCase().indexOf(words.join(" "));
  const match = phrase >= 0 ? phrase : text.search(pattern);
  const start = text.lastIndexOf(" ", match - EXCERPT_LENGTH / 4) + 1;
  const end = start + EXCERPT_LENGTH;

  const parts = text.slice(start, end).split(pattern);
  const marked = parts.map((part, index) => (index % 2 ? element("mark", part) : part));
  return element("p", start > 0 ? "… " : "", ...marked, end < text.length ? "…" : "");
}

function result(section, words) {
  const page = pageTitle(section);
  const link = element("a", section.title === page ? page : `${page} › ${section.title}`);
  link.href = section.location;
  return element("li", link, excerpt(section.text, words));
}

function summary(count, words) {
  if (words.length === 0) return "Type a word, a setting or a part of an error message.";
  if (count === 0) return "No section has all of these words. Try fewer or shorter ones.";
  if (count > MAX_RESULTS) return `The best ${MAX_RESULTS} of ${count} sections.`;
  return count === 1 ? "1 section." : `${count} sections.`;
}

function search(query) {
  const words = query.toLowerCase().match(/[^\s"`]+/g) ?? [];
  const hits = SECTIONS.map((section) => ({ section, score: score(section, words) })).filter((hit) => hit.score > 0);
  hits.sort((first, second) => second.score - first.score);

  document.getElementById("summary").textContent = summary(hits.length, words);
  document.getElementById("results").replaceChildren(...hits.slice(0, MAX_RESULTS).map((hit) => result(hit.section, words)));
}

const input = document.querySelector("input[name=q]");
input.value = new URLSearchParams(location.search).get("q") ?? "";
search(input.value);
