# Fits a logistic regression to lines of "x y label", and prints the model as JSON.
{ x[NR] = $1; y[NR] = $2; label[NR] = $3 }

function score(n) { return a * x[n] + b * y[n] + c }

END {
    # A checkpoint is [epoch, a, b, c]. In the first attempt the file is empty, and all four are 0.
    checkpoints = ENVIRON["QUORUS_CHECKPOINT_FILE"]
    getline last < checkpoints
    close(checkpoints)
    split(last, saved, /[][,]/)
    a = saved[3]; b = saved[4]; c = saved[5]

    for (epoch = saved[2] + 1; epoch <= epochs; epoch++) {
        for (n = 1; n <= NR; n++) {
            error = label[n] - 1 / (1 + exp(-score(n)))
            a += 0.1 * error * x[n]; b += 0.1 * error * y[n]; c += 0.1 * error
        }
        printf "[%d, %.17g, %.17g, %.17g]\n", epoch, a, b, c >> checkpoints
        close(checkpoints)
        print "epoch " epoch " is done" > "/dev/stderr"
        # This small model needs a pause, or there would be no time to take the machine away.
        system("sleep ${EPOCH_SECONDS:-1}")
    }

    for (n = 1; n <= NR; n++) right += (score(n) > 0) == label[n]
    printf "{\"weights\": [%.6f, %.6f, %.6f], \"accuracy\": %.2f}\n", a, b, c, right / NR
}
