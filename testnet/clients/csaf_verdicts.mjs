// Prints, as JSON, the tests that @secvisogram/csaf-validator-lib fails for each file.
// usage: node csaf_verdicts.mjs FOLDER_WITH_NODE_MODULES FILE...
import { readFileSync } from "node:fs";
import { pathToFileURL } from "node:url";

const [folder, ...files] = process.argv.slice(2);
const load = (name) => import(pathToFileURL(`${folder}/node_modules/@secvisogram/csaf-validator-lib/${name}.js`));
const { default: validate } = await load("validate");
const tests = [(await load("schemaTests")).csaf_2_0, ...Object.values(await load("mandatoryTests"))];

const verdicts = {};
for (const file of files) {
  const result = await validate(tests, JSON.parse(readFileSync(file, "utf8")));
  const failed = result.tests.filter((test) => !test.isValid);
  verdicts[file] = failed.map(({ name }) => (name.startsWith("csaf") ? "schema" : name.match(/[0-9]+/g).join(".")));
}
console.log(JSON.stringify(verdicts));
