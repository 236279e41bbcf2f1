
// Shows the time and the value of the point of a chart that is nearest to the pointer.
if (document.getElementById("charts")) {
  const charts = document.getElementById("charts");
  let pointer = null;

  const show = () => {
    for (const path of charts.querySelectorAll("path")) path.removeAttribute("d");
    for (const label of charts.querySelectorAll(".reading")) label.hidden = true;
    if (!pointer) return;
    const chart = document.elementFromPoint(pointer.x, pointer.y)?.closest("[data-readings]");
    if (!chart) return;

    const box = chart.getBoundingClientRect();
    const points = [...chart.querySelector("polyline").points];
    const { width, height } = chart.viewBox.baseVal;
    const pixelsFromLeft = (point) => (point.x / width) * box.width;
    const distance = (point) => Math.abs(pixelsFromLeft(point) + box.left - pointer.x);
    const nearest = points.reduce((best, point) => (distance(point) < distance(best) ? point : best));
    chart.querySelector(".cursor").setAttribute("d", `M${nearest.x},0V${height}`);
    chart.querySelector(".dot").setAttribute("d", `M${nearest.x},${nearest.y}h0`);

    // The last point has no reading of its own, because it only extends the last value to the edge.
    const readings = chart.dataset.readings.split("|");
    const reading = readings[points.indexOf(nearest)] ?? readings.at(-1);
    const label = chart.nextElementSibling;
    label.hidden = false;
    label.textContent = reading.replace(" ", " UTC · ");

    // The label is centred on the point, but stays within the chart.
    const centred = pixelsFromLeft(nearest) - label.offsetWidth / 2;
    const inset = box.left - label.offsetParent.getBoundingClientRect().left;
    label.style.left = `${inset + Math.max(0, Math.min(centred, box.width - label.offsetWidth))}px`;
  };

  const follow = (event) => {
    // Lifting a finger counts as leaving. The value stays visible, because the finger has covered it until then.
    if (event.type === "pointerleave" && event.pointerType === "touch") return;
    pointer = event.type === "pointerleave" ? null : { x: event.clientX, y: event.clientY };
    show();
  };

  for (const type of ["pointerdown", "pointermove", "pointerleave"]) charts.addEventListener(type, follow);
  document.addEventListener("refreshed", show);
}
