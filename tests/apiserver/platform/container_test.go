package platform

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"tenure.dev/tests/harness"
)

// enter gives a container the machine's libraries, the built programs and the tests' host names.
const enter = `mkdir -p etc tmp
bind() { [ ! -d "$1" ] || mount --mkdir --rbind "$1" ".$2"; }
for dir in /usr /lib /lib64 /proc /sys /dev /etc/ssl; do bind $dir $dir; done
for file in /etc/hosts /etc/nsswitch.conf; do touch .$file; mount --bind $file .$file; done
`

// container is a process with a root directory of its own, in which its volumes are. Its pod's
// loopback address replaces 0.0.0.0 in its arguments.
type container struct {
	cmd   *exec.Cmd
	ended chan struct{}
	log   string
	// volume is the directory of its claim.
	volume string
}

func (c *cluster) startContainer(pod *corev1.Pod) (*container, error) {
	spec, root := pod.Spec.Containers[0], filepath.Join(c.dir, string(pod.UID))
	made := &container{ended: make(chan struct{}), log: root + ".log"}
	programs := harness.Built(c.t, ".")
	if strings.HasSuffix(spec.Image, ":released") {
		programs = os.Getenv("TENURE_RELEASED")
	}
	script := enter + fmt.Sprintf("bind %q /built\nbind %q /tools\n", programs, harness.Tool(c.t, "."))
	// Unoptimized programs may link a RocksDB that lies in the cache.
	script += `dir=$(ldd built/tenured | sed -n 's|.*=> \(.*\)/librocksdb.*|\1|p'); bind "$dir" "$dir"` + "\n"
	for _, mount := range spec.VolumeMounts {
		if source := volumeOf(pod, mount).PersistentVolumeClaim; source != nil {
			claim, err := c.core.CoreV1().PersistentVolumeClaims(pod.Namespace).Get(c.t.Context(), source.ClaimName, metav1.GetOptions{})
			if err != nil {
				return nil, err
			}
			made.volume = filepath.Join(c.dir, cmp.Or(claim.Spec.VolumeName, string(claim.UID)))
			script += fmt.Sprintf("mkdir -p %q\nbind %[1]q %q\n", made.volume, mount.MountPath)
		}
	}
	variables, err := c.variablesOf(pod)
	if err = errors.Join(err, c.writeVolumes(pod)); err != nil {
		return nil, err
	}
	made.cmd = exec.Command("sh", "-ec", script+`exec chroot . "$@"`, "sh")
	made.cmd.Env = harness.Tuning()
	replacements := []string{"0.0.0.0", podAddress(pod)}
	for name, value := range variables {
		made.cmd.Env = append(made.cmd.Env, name+"="+value)
		replacements = append(replacements, "$("+name+")", value)
	}
	if spec.Command == nil {
		spec.Command = []string{"tenured"}
	}
	for _, word := range slices.Concat(spec.Command, spec.Args) {
		made.cmd.Args = append(made.cmd.Args, strings.NewReplacer(replacements...).Replace(word))
	}
	log := must(os.Create(made.log))
	defer log.Close()
	made.cmd.Dir, made.cmd.Stdout, made.cmd.Stderr = root, log, log
	made.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Unshareflags: syscall.CLONE_NEWNS}
	if err := made.cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		_ = made.cmd.Wait()
		close(made.ended)
	}()
	return made, nil
}

func (c *container) hasEnded() bool {
	select {
	case <-c.ended:
		return true
	default:
		return false
	}
}

func (c *container) stop(signal syscall.Signal) {
	if c != nil {
		_ = c.cmd.Process.Signal(signal)
		<-c.ended
	}
}

func volumeOf(pod *corev1.Pod, mount corev1.VolumeMount) corev1.Volume {
	return pod.Spec.Volumes[slices.IndexFunc(pod.Spec.Volumes, func(of corev1.Volume) bool { return of.Name == mount.Name })]
}

// writeVolumes writes the files that a pod's Secrets and ConfigMaps have now. As in a kubelet, all
// files of one volume change at once.
func (c *cluster) writeVolumes(pod *corev1.Pod) error {
	for _, mount := range pod.Spec.Containers[0].VolumeMounts {
		volume, dir := volumeOf(pod, mount), filepath.Join(c.dir, string(pod.UID), mount.MountPath)
		_, err := os.Stat(dir + "/..data")
		if volume.PersistentVolumeClaim != nil || volume.EmptyDir != nil || volume.Projected != nil && err == nil {
			continue
		}
		files, err := c.filesOf(pod, volume)
		if err != nil {
			return err
		}
		version := fmt.Sprintf("..%x", sha256.Sum256(fmt.Append(nil, files)))
		if present, _ := os.Readlink(dir + "/..data"); present == version {
			continue
		}
		err = errors.Join(writeFiles(dir+"/"+version, files), os.Symlink(version, dir+"/..new"), os.Rename(dir+"/..new", dir+"/..data"))
		if err != nil {
			return err
		}
		for name := range files {
			_ = os.Symlink("..data/"+name, dir+"/"+name)
		}
	}
	return nil
}

func (c *cluster) filesOf(pod *corev1.Pod, volume corev1.Volume) (map[string]string, error) {
	switch {
	case volume.Secret != nil:
		return c.secret(pod.Namespace, volume.Secret.SecretName)
	case volume.ConfigMap != nil:
		return c.configMap(pod.Namespace, volume.ConfigMap.Name)
	}
	// The only other volume is that of the service account.
	token, err := c.core.CoreV1().ServiceAccounts(pod.Namespace).CreateToken(c.t.Context(), pod.Spec.ServiceAccountName,
		&authenticationv1.TokenRequest{}, metav1.CreateOptions{})
	ca := must(os.ReadFile(c.dir + "/apiserver.crt"))
	return map[string]string{"token": token.Status.Token, "ca.crt": string(ca), "namespace": pod.Namespace}, err
}

func (c *cluster) variablesOf(pod *corev1.Pod) (all map[string]string, err error) {
	host, port, _ := net.SplitHostPort(c.address)
	all = map[string]string{
		"PATH": "/built:/tools:/usr/bin:/usr/sbin", "HOSTNAME": pod.Name,
		"KUBERNETES_SERVICE_HOST": host, "KUBERNETES_SERVICE_PORT": port,
	}
	read := func(entries map[string]string, failure error) map[string]string {
		err = errors.Join(err, failure)
		return entries
	}
	for _, source := range pod.Spec.Containers[0].EnvFrom {
		if source.SecretRef != nil {
			maps.Copy(all, read(c.secret(pod.Namespace, source.SecretRef.Name)))
		} else {
			maps.Copy(all, read(c.configMap(pod.Namespace, source.ConfigMapRef.Name)))
		}
	}
	fields := map[string]string{"metadata.name": pod.Name, "metadata.namespace": pod.Namespace}
	for _, variable := range pod.Spec.Containers[0].Env {
		if variable.ValueFrom == nil {
			all[variable.Name] = variable.Value
		} else if entry := variable.ValueFrom.SecretKeyRef; entry != nil {
			all[variable.Name] = read(c.secret(pod.Namespace, entry.Name))[entry.Key]
		} else {
			all[variable.Name] = fields[variable.ValueFrom.FieldRef.FieldPath]
		}
	}
	return all, err
}

func (c *cluster) secret(namespace, name string) (map[string]string, error) {
	secret, err := c.core.CoreV1().Secrets(namespace).Get(c.t.Context(), name, metav1.GetOptions{})
	entries := map[string]string{}
	for key, value := range secret.Data {
		entries[key] = string(value)
	}
	return entries, err
}

func (c *cluster) configMap(namespace, name string) (map[string]string, error) {
	found, err := c.core.CoreV1().ConfigMaps(namespace).Get(c.t.Context(), name, metav1.GetOptions{})
	return found.Data, err
}

func writeFiles(dir string, files map[string]string) error {
	err := os.MkdirAll(dir, 0o700)
	for name, content := range files {
		path := filepath.Join(dir, name)
		err = errors.Join(err, os.WriteFile(path+".new", []byte(content), 0o600), os.Rename(path+".new", path))
	}
	return err
}
