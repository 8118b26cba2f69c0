// Draws the countries of the console's map: npm install --no-package-lock && node project.mjs > ../assets/europe.txt
import { createRequire } from "node:module";
import { geoArea, geoAzimuthalEqualArea, geoContains, geoPath } from "d3-geo";
import { feature, merge } from "topojson-client";

const world = createRequire(import.meta.url)("world-atlas/countries-50m.json");

// The same as in src/components/map.rs.
const [WIDTH, HEIGHT] = [1000, 860];
const projection = geoAzimuthalEqualArea().rotate([-10, -52]).scale(1300).translate([465, 450]);
projection.clipExtent([[-2, -2], [WIDTH + 2, HEIGHT + 2]]);

const CODES = new Map(
  `AD Andorra,AL Albania,AT Austria,BA Bosnia and Herz.,BE Belgium,BG Bulgaria,BY Belarus,CH Switzerland,CY Cyprus,CZ Czechia,
  DE Germany,DK Denmark,EE Estonia,ES Spain,FI Finland,FR France,GB United Kingdom,GE Georgia,GR Greece,HR Croatia,HU Hungary,
  IE Ireland,IS Iceland,IT Italy,LI Liechtenstein,LT Lithuania,LU Luxembourg,LV Latvia,MD Moldova,ME Montenegro,MK Macedonia,
  MT Malta,NL Netherlands,NO Norway,PL Poland,PT Portugal,RO Romania,RS Serbia,RU Russia,SE Sweden,SI Slovenia,SK Slovakia,
  TR Turkey,UA Ukraine`
    .split(/,\s*/)
    .map((entry) => [entry.slice(3), entry.slice(0, 2)]),
);
// The source shows who controls a territory; the map shows the borders that the European Union recognises.
const PART_OF = new Map([["N. Cyprus", "Cyprus"], ["Åland", "Finland"]]);
const SIMFEROPOL = [34.1, 44.95];
// Too small to be seen without a marker.
const SMALL = new Set(["LI", "LU", "MT"]);
// Where the centroid would put the label in the sea or on a border.
const LABELS = { HR: [16.6, 45.65], NO: [9, 61], GR: [21.9, 39.5], SE: [15, 60.5], FI: [26, 62.8], PT: [-8.1, 39.6] };

const polygons = new Map();
for (const { type, arcs, properties } of world.objects.countries.geometries) {
  for (const part of type === "Polygon" ? [arcs] : arcs) {
    const polygon = { type: "Polygon", arcs: part };
    const isCrimea = geoContains(feature(world, polygon), SIMFEROPOL);
    const name = isCrimea ? "Ukraine" : (PART_OF.get(properties.name) ?? properties.name);
    polygons.set(name, [...(polygons.get(name) ?? []), polygon]);
  }
}

/** The path of a shape in whole pixels and relative steps, without what is too small to see. */
function outline(shape) {
  const rings = [];
  const lineTo = (x, y) => {
    const [ring, point] = [rings.at(-1), [Math.round(x), Math.round(y)]];
    const last = ring.at(-1);
    if (!last || Math.hypot(point[0] - last[0], point[1] - last[1]) > 1.5) ring.push(point);
  };
  const moveTo = (x, y) => {
    rings.push([]);
    lineTo(x, y);
  };
  geoPath(projection, { moveTo, lineTo, closePath() {} })(shape);
  const steps = (ring) => ring.slice(1).map(([x, y], index) => `${x - ring[index][0]} ${y - ring[index][1]}`);
  const path = (ring) => `M${ring[0].join(" ")}l${steps(ring).join(" ")}z`;
  return rings.filter((ring) => ring.length > 3).map(path).join("").replaceAll(" -", "-");
}

function centre(code, shape) {
  const parts = shape.coordinates.map((coordinates) => ({ type: "Polygon", coordinates }));
  const mainland = parts.reduce((one, other) => (geoArea(one) > geoArea(other) ? one : other));
  const point = LABELS[code] ? projection(LABELS[code]) : geoPath(projection).centroid(mainland);
  return point.map((value) => Math.round(value) || 0).join(",");
}

console.log("# Written by map/project.mjs from Natural Earth (public domain). See THIRD-PARTY.md.");
for (const name of [...polygons.keys()].sort()) {
  const [code, shape] = [CODES.get(name) ?? "-", merge(world, polygons.get(name))];
  const path = outline(shape);
  if (path || SMALL.has(code)) {
    console.log(code, centre(code, shape), SMALL.has(code) ? "small" : "large", path || "M0 0");
  }
}
