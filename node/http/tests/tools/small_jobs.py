"""A Schemathesis hook that keeps generated jobs small enough to finish at once on a CPU."""

import schemathesis

LIMITS = {
    64: "width height upscale_width upscale_height hr_resize_x hr_resize_y",
    2: "steps num_inference_steps upscale_steps hr_second_pass_steps count n batch_size n_iter",
    1: "upscale hr_scale",
}


@schemathesis.hook
def before_call(context, case, kwargs):
    if not isinstance(case.body, dict):
        return
    for limit, names in LIMITS.items():
        for name in names.split():
            value = case.body.get(name)
            # Larger values are refused without a job.
            if isinstance(value, int | float) and limit < value <= 2048:
                case.body[name] = limit
